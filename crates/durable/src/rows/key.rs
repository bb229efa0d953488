//! The types of a map's keys, and their stored forms. The bytes sort like the keys, and must never change.

/// A type for the keys of a [`Map`](super::Map): text, bytes or an integer. A key has at most 1 KiB.
pub trait MapKey: Sealed + Sync {}

pub trait Sealed {
    /// The stored name of the type. Types with the same bytes share one.
    fn name() -> &'static str
    where
        Self: Sized,
    {
        "text"
    }

    fn to_bytes(&self) -> Vec<u8>;

    fn from_bytes(bytes: &[u8]) -> Option<Self>
    where
        Self: Sized;
}

impl MapKey for str {}
impl Sealed for str {
    fn to_bytes(&self) -> Vec<u8> {
        self.into()
    }
}

impl MapKey for [u8] {}
impl Sealed for [u8] {
    fn to_bytes(&self) -> Vec<u8> {
        self.into()
    }
}

impl MapKey for String {}
impl Sealed for String {
    fn to_bytes(&self) -> Vec<u8> {
        self.as_bytes().into()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::from_utf8(bytes.into()).ok()
    }
}

impl MapKey for Vec<u8> {}
impl Sealed for Vec<u8> {
    fn to_bytes(&self) -> Vec<u8> {
        self.clone()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(bytes.into())
    }
}

/// Integers are big-endian. Flipping the sign bit puts negative ones first.
macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl MapKey for $integer {}
        impl Sealed for $integer {
            fn name() -> &'static str {
                stringify!($integer)
            }

            fn to_bytes(&self) -> Vec<u8> {
                (self ^ Self::MIN).to_be_bytes().into()
            }

            fn from_bytes(bytes: &[u8]) -> Option<Self> {
                Some(Self::from_be_bytes(bytes.try_into().ok()?) ^ Self::MIN)
            }
        }
    )*};
}

integers!(u32, u64, u128, i64);
