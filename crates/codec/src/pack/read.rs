//! Deserializes MessagePack. The reader never reserves more elements than there are bytes left, even if the input
//! declares a greater length.

use std::ops::Range;
use std::slice;

use rmp::Marker;
use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::parts::{Entry, Parts, REQUIRED};
use super::{BYTE_ARRAY, Error, I128, MAX_DENSE_DEPTH, MAX_DEPTH, MAX_NAME_LEN, SOME_NIL, TABLE, U128};
use crate::__private::IgnoredFields;
use crate::parameters::{named_argument, required_argument};
use crate::stack::Stack;

type Read<T> = Result<T, Error>;

/// The most names of ignored fields that one value reports.
const MAX_IGNORED: usize = 32;

/// Reads one value, which must take up all of `bytes`. Sets `ignored` to the fields that `T` has skipped.
pub(crate) fn read<'de, T: Deserialize<'de>>(bytes: &'de [u8], ignored: Option<&mut IgnoredFields>) -> Read<T> {
    let mut reader = Reader::new(bytes, Stack::here());
    reader.ignored = ignored.is_some().then(IgnoredFields::default);
    if let Some(dense) = bytes.strip_prefix(&TABLE) {
        reader.rest = dense;
        reader.read_table()?;
    }

    let start = reader.rest;
    let value = T::deserialize(&mut reader).map_err(|error| error.without_input(reader.last_text(start)))?;
    if !reader.rest.is_empty() {
        return Err(Error::new(format_args!("{} bytes are left over", reader.rest.len())));
    }

    if let Some(ignored) = ignored {
        *ignored = reader.ignored.unwrap_or_default();
    }
    Ok(value)
}

/// Takes the parts of one value apart, a level at a time.
pub(crate) struct Splitter<'de>(Reader<'de>);

impl<'de> Splitter<'de> {
    /// Also returns the value, which in the dense form follows the table of names.
    pub(crate) fn new(bytes: &'de [u8]) -> Option<(Self, &'de [u8])> {
        let mut reader = Reader::new(bytes, Stack::here());
        if let Some(dense) = bytes.strip_prefix(&TABLE) {
            reader.rest = dense;
            reader.read_table().ok()?;
        }

        let value = reader.rest;
        Some((Self(reader), value))
    }

    /// `None` unless `value` is exactly one well-formed value.
    pub(crate) fn split(&mut self, value: &'de [u8]) -> Option<Parts<'de>> {
        self.0.rest = value;
        let parts = match self.0.token().ok()? {
            Token::Text(text) => Parts::Text(text),
            Token::Array(len) => Parts::List((0..len).map(|_| self.skip()).collect::<Option<_>>()?),
            Token::Map(len) => Parts::Map((0..len).map(|_| self.entry()).collect::<Option<_>>()?),
            Token::Named(keys) => {
                let entries =
                    keys.map(|key| Some(Entry { key: &[], name: Some(self.0.names[key]), value: self.skip()? }));
                Parts::Map(entries.collect::<Option<_>>()?)
            }
            other => Parts::Other { is_blank: other.is_blank() },
        };

        self.0.rest.is_empty().then_some(parts)
    }

    /// The name and the content of a variant. Unlike [`Splitter::split`], this does not pass over the content.
    pub(crate) fn variant(&mut self, value: &'de [u8]) -> Option<(&'de str, &'de [u8])> {
        self.0.rest = value;
        let name = match self.0.token().ok()? {
            Token::Named(keys) if keys.len() == 1 => self.0.names[keys.start],
            Token::Map(1) if let Ok(Token::Text(name)) = self.0.token() => name,
            _ => return None,
        };

        Some((name, self.0.rest))
    }

    fn entry(&mut self) -> Option<Entry<'de>> {
        let before = self.0.rest;
        let token = self.0.token().ok()?;
        self.0.rest = before;
        let key = self.skip()?;

        let name = if let Token::Text(name) = token { Some(name) } else { None };
        Some(Entry { key, name, value: self.skip()? })
    }

    /// Passes over the next value, and returns its bytes.
    fn skip(&mut self) -> Option<&'de [u8]> {
        let before = self.0.rest;
        IgnoredAny::deserialize(&mut self.0).ok()?;
        before.get(..before.len() - self.0.rest.len())
    }
}

struct Reader<'de> {
    rest: &'de [u8],
    depth: usize,
    max_depth: usize,
    stack: Stack,
    /// `names` holds all names in a dense value's table. `lists` holds each of the table's lists as a range of `names`.
    names: Vec<&'de str>,
    lists: Vec<Range<usize>>,
    /// Options entered since the last token. `Some` takes no bytes, so without this count a type that is an option of
    /// itself would recurse forever.
    option_depth: u8,
    /// The last name of a field, and the length of `rest` at which that field's value begins.
    field: (&'de str, usize),
    /// The length of `rest` at which the value of the last required field begins.
    required_at: usize,
    /// `None` unless the caller wants to know.
    ignored: Option<IgnoredFields>,
}

/// A scalar, or the header of an array or a map.
enum Token<'de> {
    Nil(Nil),
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    U128([u8; 16]),
    I128([u8; 16]),
    F32(f32),
    F64(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    Array(usize),
    Map(usize),
    ByteArray(&'de [u8]),
    /// A map whose keys are this range of the reader's `names`.
    Named(Range<usize>),
}

impl Token<'_> {
    fn is_blank(&self) -> bool {
        match self {
            Self::Nil(Nil { option_depth: 0 }) | Self::Bool(false) | Self::Unsigned(0) | Self::Signed(0) => true,
            Self::F32(value) => value.to_bits() == 0,
            Self::F64(value) => value.to_bits() == 0,
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::ByteArray(bytes) => bytes.iter().all(|byte| *byte == 0),
            _ => false,
        }
    }
}

fn truncated_error() -> Error {
    Error::new("the value is cut short")
}

impl<'de> Reader<'de> {
    #[inline]
    fn new(rest: &'de [u8], stack: Stack) -> Self {
        Self {
            rest,
            depth: 0,
            max_depth: MAX_DEPTH,
            stack,
            names: Vec::new(),
            lists: Vec::new(),
            option_depth: 0,
            field: ("", usize::MAX),
            required_at: usize::MAX,
            ignored: None,
        }
    }

    /// Notes that the next value is skipped. Returns the notes, which stay aside while the value's own fields pass.
    fn begin_to_ignore(&mut self) -> Option<IgnoredFields> {
        let mut ignored = self.ignored.take()?;
        let (name, value_at) = self.field;
        let is_new = ignored.names.len() < MAX_IGNORED && !ignored.names.iter().any(|known| known == name);
        if value_at == self.rest.len() && is_new {
            ignored.names.push(name.to_owned());
        }
        Some(ignored)
    }

    /// The last text that the reader has passed since `start`. Finding it again keeps all cost off a successful read.
    #[cold]
    fn last_text(&mut self, start: &'de [u8]) -> Option<&'de str> {
        let end = std::mem::replace(&mut self.rest, start).len();
        let mut last = None;
        while self.rest.len() > end {
            if let Token::Text(text) = self.token().ok()? {
                last = Some(text);
            }
        }

        last
    }

    /// Adds the name to the error of an unknown variant with content. `header` is its map's, which continues at `start`.
    #[cold]
    fn name_variant(&self, error: Error, header: &Token<'de>, start: &'de [u8], variants: &[&str]) -> Error {
        let name = match header {
            Token::Named(keys) => self.names[keys.start],
            _ if let Ok(Token::Text(name)) = Reader::new(start, self.stack).token() => name,
            _ => return error,
        };

        // The content of a known variant may have an unknown one.
        if variants.contains(&name) {
            error
        } else {
            error.naming_variant(name)
        }
    }

    fn read_table(&mut self) -> Read<()> {
        let lists = Vec::<Vec<&str>>::deserialize(&mut *self)?;
        if lists.iter().flatten().any(|name| name.len() > MAX_NAME_LEN) {
            return Err(Error::new("a name is too long"));
        }

        for list in lists {
            self.lists.push(self.names.len()..self.names.len() + list.len());
            self.names.extend(list);
        }
        self.max_depth = MAX_DENSE_DEPTH;
        Ok(())
    }

    /// Reads the number after a `NAMED` byte, and looks it up in the table of names.
    fn read_name_list(&mut self) -> Read<Token<'de>> {
        let number: i32 = rmp::decode::read_int(&mut self.rest).map_err(Error::new)?;
        let list = |number: i32| self.lists.get(usize::try_from(number).ok()?).cloned();
        let token = match (list(number), list(-1 - number)) {
            (Some(keys), _) => Some(Token::Named(keys)),
            (_, Some(name)) if name.len() == 1 => Some(Token::Text(self.names[name.start])),
            _ => None,
        };
        token.ok_or_else(|| Error::new("the value refers to a name that it does not have"))
    }

    /// Reads a MessagePack extension whose length field is `N` bytes long.
    fn extension<const N: usize>(&mut self) -> Read<Token<'de>> {
        match (self.length::<N>()?, self.take()?) {
            (len, [BYTE_ARRAY]) => self.bytes(len).map(Token::ByteArray),
            (_, [other]) => Err(Error::new(format_args!("unknown MessagePack extension {other}"))),
        }
    }

    #[inline]
    fn take<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or_else(truncated_error)?;
        self.rest = rest;
        Ok(*taken)
    }

    /// Reads a big-endian length of `N` bytes.
    fn length<const N: usize>(&mut self) -> Read<usize> {
        Ok(self
            .take::<N>()?
            .into_iter()
            .fold(0, |length, byte| length << 8 | usize::from(byte)))
    }

    #[inline]
    fn bytes(&mut self, len: usize) -> Read<&'de [u8]> {
        self.rest.split_off(..len).ok_or_else(truncated_error)
    }

    #[inline]
    fn text(&mut self, len: usize) -> Read<Token<'de>> {
        str::from_utf8(self.bytes(len)?).map(Token::Text).map_err(Error::new)
    }

    fn token(&mut self) -> Read<Token<'de>> {
        self.option_depth = 0;
        let [marker] = self.take()?;
        let unknown = || Error::new(format_args!("unknown MessagePack type {marker:#04x}"));
        Ok(match Marker::from_u8(marker) {
            Marker::Null => Token::Nil(Nil { option_depth: 0 }),
            Marker::True => Token::Bool(true),
            Marker::False => Token::Bool(false),
            Marker::FixPos(value) => Token::Unsigned(value.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.take()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.take()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.take()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.take()?)),
            Marker::FixNeg(value) => Token::Signed(value.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.take()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.take()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.take()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.take()?)),
            Marker::F32 => Token::F32(f32::from_be_bytes(self.take()?)),
            Marker::F64 => Token::F64(f64::from_be_bytes(self.take()?)),
            Marker::FixStr(len) => self.text(len.into())?,
            Marker::Str8 => self.length::<1>().and_then(|len| self.text(len))?,
            Marker::Str16 => self.length::<2>().and_then(|len| self.text(len))?,
            Marker::Str32 => self.length::<4>().and_then(|len| self.text(len))?,
            Marker::Bin8 => Token::Bytes(self.length::<1>().and_then(|len| self.bytes(len))?),
            Marker::Bin16 => Token::Bytes(self.length::<2>().and_then(|len| self.bytes(len))?),
            Marker::Bin32 => Token::Bytes(self.length::<4>().and_then(|len| self.bytes(len))?),
            Marker::FixArray(len) => Token::Array(len.into()),
            Marker::Array16 => Token::Array(self.length::<2>()?),
            Marker::Array32 => Token::Array(self.length::<4>()?),
            Marker::FixMap(len) => Token::Map(len.into()),
            Marker::Map16 => Token::Map(self.length::<2>()?),
            Marker::Map32 => Token::Map(self.length::<4>()?),
            Marker::FixExt1 => match self.take()? {
                [SOME_NIL, somes] => Token::Nil(Nil { option_depth: somes }),
                _ => return Err(unknown()),
            },
            Marker::FixExt16 => match self.take()? {
                [U128] => Token::U128(self.take()?),
                [I128] => Token::I128(self.take()?),
                _ => return Err(unknown()),
            },
            Marker::Ext8 => self.extension::<1>()?,
            Marker::Ext16 => self.extension::<2>()?,
            Marker::Ext32 => self.extension::<4>()?,
            Marker::Reserved => self.read_name_list()?,
            _ => return Err(unknown()),
        })
    }

    /// This function is compiled again for each visitor, so the checks are in functions without type parameters.
    fn visit<V: Visitor<'de>>(&mut self, token: Token<'de>, visitor: V) -> Read<V::Value> {
        match token {
            Token::Nil(nil) => nil.deserialize_any(visitor),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::U128(bytes) => visitor.visit_u128(u128::from_be_bytes(bytes)),
            Token::I128(bytes) => visitor.visit_i128(i128::from_be_bytes(bytes)),
            Token::F32(value) => visitor.visit_f32(value),
            Token::F64(value) => visitor.visit_f64(value),
            Token::Text(text) => visitor.visit_borrowed_str(text),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::ByteArray(bytes) => {
                let mut reader = Reader::new(&[], self.stack);
                let mut items = Items::of_bytes(&mut reader, bytes);
                let value = visitor.visit_seq(&mut items);
                items.close(value)
            }
            Token::Array(_) | Token::Map(_) | Token::Named(_) => {
                let mut items = self.open(&token)?;
                let value = match token {
                    Token::Array(_) => visitor.visit_seq(&mut items),
                    _ => visitor.visit_map(&mut items),
                };
                items.close(value)
            }
        }
    }

    /// Begins to read the items of the array or the map whose header is `token`.
    #[inline]
    fn open(&mut self, token: &Token<'de>) -> Read<Items<'_, 'de>> {
        let (len, keys) = match token {
            Token::Array(len) | Token::Map(len) => (*len, 0..0),
            Token::Named(keys) => (keys.len(), keys.clone()),
            _ => (0, 0..0),
        };

        if self.depth == self.max_depth || !self.stack.has_room(self.depth) {
            return Err(Error::too_deep(self.depth));
        }
        if len > self.rest.len() {
            return Err(truncated_error());
        }

        self.depth += 1;
        Ok(Items { reader: self, len, left: len, keys, bytes: [].iter() })
    }
}

/// Passes each integer as the exact type requested, because a hand-written visitor may accept no other.
macro_rules! integers {
    ($($method:ident => $visit:ident,)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
            #[inline(never)]
            fn any_token<'de, V: Visitor<'de>>(reader: &mut Reader<'de>, visitor: V) -> Read<V::Value> {
                let token = reader.token()?;
                let exact = match token {
                    Token::Unsigned(value) => value.try_into().ok(),
                    Token::Signed(value) => value.try_into().ok(),
                    _ => None,
                };
                match exact {
                    Some(value) => visitor.$visit(value),
                    None => reader.visit(token, visitor),
                }
            }

            // A `Vec<u8>` comes here for each element, so only the two encodings of a byte are inlined into its loop.
            if let [byte @ ..0x80, ref rest @ ..] | [0xcc, byte, ref rest @ ..] = *self.rest
                && let Ok(value) = u64::from(byte).try_into()
            {
                self.rest = rest;
                self.option_depth = 0;
                return visitor.$visit(value);
            }
            any_token(self, visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        let token = self.token()?;
        self.visit(token, visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if matches!(self.rest.first().copied().map(Marker::from_u8), Some(Marker::Null | Marker::FixExt1))
            && let Token::Nil(nil) = self.token()?
        {
            return nil.deserialize_option(visitor);
        }

        self.option_depth = self
            .option_depth
            .checked_add(1)
            .ok_or_else(|| Error::too_deep(self.option_depth.into()))?;
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &str, visitor: V) -> Read<V::Value> {
        // `serde_json::value::RawValue` writes itself as a struct, but asks for a newtype and expects a map.
        if name.starts_with("$serde_json::") {
            self.deserialize_any(visitor)
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    /// Also reads a blob as an array, so that a type can change between `Vec<u8>` and `Bytes`.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        let token = match self.token()? {
            Token::Bytes(bytes) => Token::ByteArray(bytes),
            other => other,
        };
        self.visit(token, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Read<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: &[&str], visitor: V) -> Read<V::Value> {
        let token = self.token()?;
        let mut entry = match &token {
            Token::Text(name) => {
                // The outermost name is a method's. Any other may be a text that a user has typed.
                let value = visitor.visit_enum(BorrowedStrDeserializer::<Error>::new(name));
                return value.map_err(|error| if self.depth == 0 { error.naming_variant(name) } else { error });
            }
            Token::Map(1) => self.open(&token)?,
            Token::Named(keys) if keys.len() == 1 => self.open(&token)?,
            _ => return self.visit(token, visitor),
        };

        let start = entry.reader.rest;
        let value = visitor.visit_enum(MapAccessDeserializer::new(&mut entry));
        let value = value.map_err(|error| entry.reader.name_variant(error, &token, start, variants));
        entry.close(value)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        let is_required = self.rest.first() == Some(&REQUIRED);
        let token = self.token()?;
        if let Token::Text(name) = token {
            self.field = (name, self.rest.len());
        }
        if is_required {
            self.required_at = self.rest.len();
        }

        self.visit(token, visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if self.required_at == self.rest.len() {
            return Err(Error::new(required_argument(&named_argument(self.field.0))));
        }

        let ignored = self.begin_to_ignore();
        let before = self.rest.len();
        let value = self.deserialize_any(visitor);
        let skipped = before.saturating_sub(self.rest.len());
        self.ignored = ignored.map(|ignored| IgnoredFields { bytes: ignored.bytes + skipped, ..ignored });
        value
    }

    integers! {
        deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
        deserialize_i8 => visit_i8,
        deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
    }

    serde::forward_to_deserialize_any! {
        bool f32 f64 char str string bytes byte_buf unit unit_struct tuple_struct map struct
    }
}

/// An array or a map that is being read. One type serves all sorts, because each further type would compile every
/// visitor again.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    len: usize,
    /// How many items remain in the reader's input.
    left: usize,
    /// The remaining keys, as a range of the reader's `names`. Empty unless the map's keys come from the table of
    /// names.
    keys: Range<usize>,
    /// The remaining items of an array of bytes. Each byte goes through the reader, because the element type may be a
    /// newtype or an option.
    bytes: slice::Iter<'de, u8>,
}

/// The MessagePack encoding of each byte value.
static ENCODED_BYTES: [[u8; 2]; 256] = {
    let mut all = [[0xcc, 0]; 256];
    let mut byte = u8::MAX;
    while byte > 0 {
        all[byte as usize][1] = byte;
        byte -= 1;
    }

    all
};

impl<'a, 'de> Items<'a, 'de> {
    /// Begins to read an array of bytes, with a `reader` that has no input of its own.
    #[inline]
    fn of_bytes(reader: &'a mut Reader<'de>, bytes: &'de [u8]) -> Self {
        reader.depth += 1;
        Self { reader, len: bytes.len(), left: 0, keys: 0..0, bytes: bytes.iter() }
    }

    /// Moves the reader to the next item. Returns false after the last item.
    #[inline]
    fn advance(&mut self) -> bool {
        if let Some(left) = self.left.checked_sub(1) {
            self.left = left;
            return true;
        }

        let Some(byte) = self.bytes.next() else { return false };
        self.reader.rest = &ENCODED_BYTES[usize::from(*byte)];
        true
    }

    #[inline]
    fn unread(&self) -> usize {
        self.left + self.bytes.len()
    }

    /// Returns the `value` that a visitor has made of the items. Fails if the visitor has left an item unread.
    #[inline]
    fn close<T>(self, value: Read<T>) -> Read<T> {
        if value.is_ok() {
            if self.unread() > 0 {
                return Err(self.too_many());
            }
            self.reader.depth -= 1;
        }

        value
    }

    fn too_many(&self) -> Error {
        Error::new(format_args!("{} elements, expected {}", self.len, self.len - self.unread()))
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        if self.advance() {
            seed.deserialize(&mut *self.reader).map(Some)
        } else {
            Ok(None)
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.unread())
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        let Some(key) = self.keys.next() else { return self.next_element_seed(seed) };
        self.left = self.keys.len();
        let name = self.reader.names[key];
        self.reader.field = (name, self.reader.rest.len());
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// `None` or a unit, wrapped in `option_depth` levels of `Some`.
struct Nil {
    option_depth: u8,
}

impl<'de> Deserializer<'de> for Nil {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if self.option_depth == 0 {
            visitor.visit_unit()
        } else {
            self.deserialize_option(visitor)
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        match self.option_depth.checked_sub(1) {
            Some(somes) => visitor.visit_some(Self { option_depth: somes }),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Read<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}
