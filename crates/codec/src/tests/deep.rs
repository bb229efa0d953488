//! No writer overflows the stack, however deep its value is. msgpack-rust's issue 52 reports that for its writer.

use serde::{Deserialize, Serialize, Serializer};

use crate::{Error, decode, encode, encode_args, encode_bincode, encode_named, encode_state};

/// A value that contains itself.
#[derive(Clone, Copy, Debug, Deserialize)]
enum Endless {
    List,
    Option,
    Newtype,
    Variant,
    /// Bincode writes nothing for a tuple.
    Tuple,
    /// Each level needs much of the stack.
    Heavy,
}

impl Serialize for Endless {
    fn serialize<S: Serializer>(&self, writer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::List => writer.collect_seq([self]),
            Self::Option => writer.serialize_some(self),
            Self::Newtype => writer.serialize_newtype_struct("Link", &Some(self)),
            Self::Variant => writer.serialize_newtype_variant("Tree", 0, "Branch", self),
            Self::Tuple => (1, self).serialize(writer),
            Self::Heavy => heavy_list(*self, writer),
        }
    }
}

#[inline(never)]
fn heavy_list<S: Serializer>(item: Endless, writer: S) -> Result<S::Ok, S::Error> {
    let ballast = [0_u8; 4 << 10];
    std::hint::black_box(&ballast);
    let written = writer.collect_seq([item]);
    std::hint::black_box(&ballast);
    written
}

#[test]
fn every_writer_refuses_endless_nesting() {
    use Endless::{Heavy, List, Newtype, Option, Tuple, Variant};

    for value in [List, Option, Newtype, Variant, Tuple, Heavy] {
        for written in [
            encode(&value),
            encode_args(&value),
            encode_state(&value),
            encode_named(&value, usize::MAX),
            encode_bincode(&value, usize::MAX),
        ] {
            assert!(matches!(&written, Err(Error::Encode(why)) if why.contains("nested")), "{value:?}: {written:?}");
        }
    }
}

#[test]
fn a_short_chain_of_options_is_still_written() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Chain(Option<Box<Chain>>);

    let chain = (0..200).fold(Chain(None), |inner, _| Chain(Some(Box::new(inner))));
    assert_eq!(decode(&encode(&chain).unwrap()), Ok(chain));
}

/// A `serde_json::Number` under the feature `arbitrary_precision`.
struct ExactNumber(&'static str);

impl Serialize for ExactNumber {
    fn serialize<S: Serializer>(&self, writer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;

        const TOKEN: &str = "$serde_json::private::Number";
        let mut number = writer.serialize_struct(TOKEN, 1)?;
        number.serialize_field(TOKEN, self.0)?;
        number.end()
    }
}

#[test]
fn a_json_number_has_the_same_bytes_under_arbitrary_precision() {
    for text in ["7", "-7", "0.1", "1.5e300", "1.5e+300", "18446744073709551615", "2.0"] {
        let usual: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(encode_state(&[ExactNumber(text)]), encode_state(&[usual]), "{text}");
    }

    // No other number has these digits.
    for text in ["0.10000000000000000000001", "18446744073709551616", "1e400"] {
        let kept: serde_json::Value = decode(&encode_state(&ExactNumber(text)).unwrap()).unwrap();
        assert!(kept.to_string().contains(text), "{kept}");
    }
}
