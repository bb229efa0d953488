//! Serializes values to MessagePack.

use rmp::encode::{self, ValueWriteError};
use serde::ser::{self, Serialize};

use super::names::{Names, write_reference};
use super::{BYTE_ARRAY, Error, I128, MAX_DENSE_DEPTH, MAX_DEPTH, NAMED, SOME_NIL, U128, json_number};
use crate::stack::Stack;

const NIL: u8 = 0xc0;
const UINT_8: u8 = 0xcc;
const EXT_1: u8 = 0xd4;
const EXT_16: u8 = 0xd8;

type Written<T = ()> = Result<T, Error>;

/// Appends `value` to `out`.
pub(crate) fn write<T: Serialize + ?Sized>(value: &T, out: Vec<u8>) -> Written<Vec<u8>> {
    let mut writer = Writer::new(out, None);
    value.serialize(&mut writer)?;
    Ok(writer.out)
}

/// Appends `value` to `out` in the dense form.
pub(crate) fn write_dense<T: Serialize + ?Sized>(value: &T, out: Vec<u8>) -> Written<Vec<u8>> {
    let start = out.len();
    let mut writer = Writer::new(out, Some(Names::default()));
    value.serialize(&mut writer)?;
    writer.out.splice(start..start, writer.names.unwrap_or_default().table()?);
    Ok(writer.out)
}

struct Writer {
    out: Vec<u8>,
    depth: usize,
    /// The options and newtypes around the present value. They take stack, although the format has no level for them.
    wrappers: usize,
    stack: Stack,
    /// The table of names when writing the dense form, and otherwise `None`.
    names: Option<Names>,
}

#[derive(Clone, Copy)]
enum Shape {
    Array,
    Map,
    /// A map whose keys are in the table of names.
    Named,
}

impl Shape {
    #[inline]
    fn header(self, len: usize, out: &mut Vec<u8>) -> Written {
        let len = u32::try_from(len).map_err(Error::new)?;
        let written: Result<_, ValueWriteError> = match self {
            Self::Array => encode::write_array_len(out, len),
            Self::Map => encode::write_map_len(out, len),
            // Write a placeholder. `patch_header` replaces it once the field names are known.
            Self::Named => return write_reference(0, out),
        };

        written.map(drop).map_err(Error::new)
    }
}

impl Writer {
    fn new(out: Vec<u8>, names: Option<Names>) -> Self {
        Self { out, depth: 0, wrappers: 0, stack: Stack::here(), names }
    }

    #[inline]
    fn check_stack(&self) -> Written {
        let levels = self.depth + self.wrappers;
        if self.stack.has_room(levels) {
            Ok(())
        } else {
            Err(Error::too_deep(levels))
        }
    }

    /// Writes the content of an option or a newtype.
    #[inline]
    fn wrapped<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.check_stack()?;
        self.wrappers += 1;
        let written = value.serialize(&mut *self);
        self.wrappers -= 1;
        written
    }

    /// Begins an array or a map.
    #[inline]
    fn open(&mut self, shape: Shape, announced: usize) -> Written<Items<'_>> {
        let start = self.out.len();
        let outer_depth = self.depth;
        if outer_depth == if self.names.is_some() { MAX_DENSE_DEPTH } else { MAX_DEPTH } {
            return Err(Error::too_deep(outer_depth));
        }
        self.check_stack()?;

        self.depth += 1;
        shape.header(announced, &mut self.out)?;
        Ok(Items {
            header: start..self.out.len(),
            writer: self,
            shape,
            declared_len: announced,
            count: 0,
            outer_depth,
        })
    }

    /// Begins an array or a map that is the content of a variant.
    #[inline]
    fn open_variant(&mut self, variant: &'static str, shape: Shape, len: usize) -> Written<Items<'_>> {
        let outer_depth = self.depth;
        let mut outer = self.open(self.struct_shape(), 1)?;
        outer.name(variant)?;
        outer.patch_header()?;
        Ok(Items { outer_depth, ..self.open(shape, len)? })
    }

    /// The shape of a struct or a variant.
    #[inline]
    fn struct_shape(&self) -> Shape {
        if self.names.is_some() { Shape::Named } else { Shape::Map }
    }

    fn write_128_bits(&mut self, extension: u8, bytes: [u8; 16]) -> Written {
        self.out.extend([EXT_16, extension]);
        self.out.extend(bytes);
        Ok(())
    }
}

/// An array or a map that is being written.
struct Items<'a> {
    writer: &'a mut Writer,
    shape: Shape,
    header: std::ops::Range<usize>,
    declared_len: usize,
    count: usize,
    outer_depth: usize,
}

impl Items<'_> {
    /// Writes an element of an array, or a key of a map.
    #[inline]
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.count += 1;
        value.serialize(&mut *self.writer)
    }

    #[inline]
    fn name(&mut self, name: &'static str) -> Written {
        let Some(names) = &mut self.writer.names else { return self.item(name) };
        names.push(name);
        self.count += 1;
        Ok(())
    }

    #[inline]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
        if name == json_number::FIELD
            && let Some(number) = json_number::plain(value)
        {
            self.replace_by(&number);
            return Ok(());
        }

        self.name(name)?;
        value.serialize(&mut *self.writer)
    }

    /// Writes an encoded value in place of this struct, and leaves no header to patch.
    fn replace_by(&mut self, value: &[u8]) {
        self.writer.out.truncate(self.header.start);
        self.writer.out.extend_from_slice(value);
        self.shape = Shape::Map;
        self.count = self.declared_len;
    }

    #[inline]
    fn close(self) -> Written {
        self.writer.depth = self.outer_depth;
        self.patch_header()
    }

    /// Rewrites the header with the final length or list of names, once all items are written.
    #[inline]
    fn patch_header(self) -> Written {
        let Writer { out, names, .. } = self.writer;
        let mut header = Vec::new();
        match (self.shape, names) {
            (Shape::Named, Some(names)) => match names.take(self.count)? {
                number @ ..0x80 => {
                    out[self.header].copy_from_slice(&[NAMED, number.to_le_bytes()[0]]);
                    return Ok(());
                }
                number => write_reference(number, &mut header)?,
            },
            (Shape::Array, Some(_)) if let Some(bytes) = as_bytes(&out[self.header.end..], self.count) => {
                out.truncate(self.header.start);
                let len = u32::try_from(bytes.len()).map_err(Error::new)?;
                encode::write_ext_meta(out, len, BYTE_ARRAY.cast_signed()).map_err(Error::new)?;
                out.extend(bytes);
                return Ok(());
            }
            _ if self.count == self.declared_len => return Ok(()),
            // Rewrite the length, because flattened structs and iterators do not know theirs beforehand.
            (shape, _) => shape.header(self.count, &mut header)?,
        }

        out.splice(self.header, header);
        Ok(())
    }
}

/// Converts the `count` encoded items of an array to plain bytes. `None` unless all are numbers below 256 and a byte
/// array extension would be shorter.
fn as_bytes(mut items: &[u8], count: usize) -> Option<Vec<u8>> {
    // Leave short arrays alone: MessagePack has special markers for extensions of up to 16 bytes, and the reader does
    // not expect those for a byte array.
    if count <= 16 || items.len() <= count + 2 {
        return None;
    }

    let mut bytes = Vec::new();
    while let [byte @ ..0x80, rest @ ..] | [UINT_8, byte, rest @ ..] = items {
        bytes.push(*byte);
        items = rest;
    }

    items.is_empty().then_some(bytes)
}

macro_rules! scalars {
    ($($method:ident($type:ty) => $write:ident,)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Written {
            encode::$write(&mut self.out, value.into()).map(drop).map_err(Error::new)
        }
    )*};
}

impl<'a> ser::Serializer for &'a mut Writer {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Items<'a>;
    type SerializeTuple = Items<'a>;
    type SerializeTupleStruct = Items<'a>;
    type SerializeTupleVariant = Items<'a>;
    type SerializeMap = Items<'a>;
    type SerializeStruct = Items<'a>;
    type SerializeStructVariant = Items<'a>;

    scalars! {
        serialize_bool(bool) => write_bool,
        serialize_u16(u16) => write_uint,
        serialize_u32(u32) => write_uint,
        serialize_u64(u64) => write_uint,
        serialize_i8(i8) => write_sint,
        serialize_i16(i16) => write_sint,
        serialize_i32(i32) => write_sint,
        serialize_i64(i64) => write_sint,
        serialize_f32(f32) => write_f32,
        serialize_f64(f64) => write_f64,
        serialize_str(&str) => write_str,
        serialize_bytes(&[u8]) => write_bin,
    }

    /// Written here, so that the loop over a `Vec<u8>` makes no call for each element.
    #[inline]
    fn serialize_u8(self, value: u8) -> Written {
        if value < 0x80 {
            self.out.push(value);
        } else {
            self.out.extend_from_slice(&[UINT_8, value]);
        }
        Ok(())
    }

    fn serialize_u128(self, value: u128) -> Written {
        match u64::try_from(value) {
            Ok(value) => self.serialize_u64(value),
            Err(_) => self.write_128_bits(U128, value.to_be_bytes()),
        }
    }

    fn serialize_i128(self, value: i128) -> Written {
        match i64::try_from(value) {
            Ok(value) => self.serialize_i64(value),
            Err(_) => self.write_128_bits(I128, value.to_be_bytes()),
        }
    }

    fn serialize_char(self, value: char) -> Written {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_unit(self) -> Written {
        self.out.push(NIL);
        Ok(())
    }

    fn serialize_none(self) -> Written {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        let start = self.out.len();
        self.wrapped(value)?;

        let somes = match self.out[start..] {
            [NIL] => 1,
            [EXT_1, SOME_NIL, somes] => somes.checked_add(1).ok_or_else(|| Error::too_deep(somes.into()))?,
            _ => return Ok(()),
        };
        self.out.truncate(start);
        self.out.extend([EXT_1, SOME_NIL, somes]);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &str) -> Written {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &'static str) -> Written {
        let Some(names) = &mut self.names else { return self.serialize_str(variant) };
        names.push(variant);
        write_reference(-1 - names.take(1)?, &mut self.out)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Written {
        crate::local_time::note_newtype::<T>(name);
        self.wrapped(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Written {
        let mut map = self.open(self.struct_shape(), 1)?;
        map.field(variant, value)?;
        map.close()
    }

    fn serialize_seq(self, len: Option<usize>) -> Written<Items<'a>> {
        self.open(Shape::Array, len.unwrap_or(0))
    }

    fn serialize_tuple(self, len: usize) -> Written<Items<'a>> {
        self.open(Shape::Array, len)
    }

    fn serialize_tuple_struct(self, _: &str, len: usize) -> Written<Items<'a>> {
        self.open(Shape::Array, len)
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &'static str, len: usize) -> Written<Items<'a>> {
        self.open_variant(variant, Shape::Array, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Written<Items<'a>> {
        self.open(Shape::Map, len.unwrap_or(0))
    }

    fn serialize_struct(self, _: &str, len: usize) -> Written<Items<'a>> {
        self.open(self.struct_shape(), len)
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &'static str, len: usize) -> Written<Items<'a>> {
        self.open_variant(variant, self.struct_shape(), len)
    }
}

macro_rules! compounds {
    ($($compound:ident::$method:ident($($name:ident)?) => $write:ident,)*) => {$(
        impl ser::$compound for Items<'_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Written {
                self.$write($($name,)? value)
            }

            #[inline]
            fn end(self) -> Written {
                self.close()
            }
        }
    )*};
}

compounds! {
    SerializeSeq::serialize_element() => item,
    SerializeTuple::serialize_element() => item,
    SerializeTupleStruct::serialize_field() => item,
    SerializeTupleVariant::serialize_field() => item,
    SerializeStruct::serialize_field(name) => field,
    SerializeStructVariant::serialize_field(name) => field,
}

impl ser::SerializeMap for Items<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        self.item(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        value.serialize(&mut *self.writer)
    }

    fn end(self) -> Written {
        self.close()
    }
}
