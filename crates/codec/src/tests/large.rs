//! The quick ways of bytes and blobs give the results of the general ones, and of `rmp-serde`.

use super::*;
use crate::__private::{MIN_SHARED_LEN, decode_shared};

/// Decodes the bytes as a list of `T`, and again as any value, which takes none of the quick ways.
fn compare_readers<T: DeserializeOwned + Serialize>(bytes: &[u8]) {
    let quick = decode::<Vec<T>>(bytes).ok().map(|list| json!(list));
    let general = decode::<Value>(bytes).ok();
    let general = general.filter(|value| Vec::<T>::deserialize(value).is_ok());
    assert_eq!(quick, general);
}

/// Lists of numbers, most of them bytes.
fn numbers() -> impl Strategy<Value = Vec<i64>> {
    prop::collection::vec(prop_oneof![10 => 0..128_i64, 10 => 128..256_i64, 1 => -300..70_000_i64], 0..24)
}

/// The length of a MessagePack array of more than 65,535 bytes, of which `high` are above 127.
fn array_len(len: usize, high: usize) -> usize {
    PACK_PREFIX.len() + 5 + len + high
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn bytes_are_written_as_by_rmp_serde(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        assert_eq!(named(&bytes)[PACK_PREFIX.len()..], rmp_serde::to_vec(&bytes).unwrap());
        round_trip(bytes);
    }

    #[test]
    fn integers_are_read_or_refused_as_any_value_is(numbers in numbers(), cut in 0..3_usize) {
        let whole = named(&numbers);
        let bytes = &whole[..whole.len().saturating_sub(cut).max(PACK_PREFIX.len() + 1)];
        compare_readers::<u8>(bytes);
        compare_readers::<i8>(bytes);
        compare_readers::<u16>(bytes);
        compare_readers::<i64>(bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(12) })]

    #[test]
    fn a_list_of_bytes_fits_up_to_its_exact_length(low in 66_000..70_000_usize, high in 0..40_usize) {
        let value = [vec![7_u8; low], vec![200; high]].concat();
        let plain_len = array_len(value.len(), high);
        assert_eq!(encode_named(&value, plain_len).unwrap().len(), plain_len);

        // The dense form has an empty table, and an extension with a header of six bytes.
        let dense_len = PACK_PREFIX.len() + 4 + 6 + value.len();
        let len = plain_len.min(dense_len);
        assert_eq!(decode(&encode_named(&value, len).unwrap()).as_ref(), Ok(&value));
        assert_eq!(encode_named(&value, len - 1), Err(Error::TooLarge { len, limit: len - 1 }));
    }
}

#[test]
fn a_wrong_element_keeps_its_error() {
    let error = |bytes: &[u8]| decode::<Vec<i8>>(bytes).unwrap_err().to_string();
    assert!(error(&named(&[1, 200])).ends_with("invalid value: integer, expected i8"));
    assert!(error(&named(&(1, "a".to_owned()))).ends_with("invalid type: string, expected i8"));
}

#[test]
fn only_a_large_blob_shares_its_buffer() {
    for len in [0, 70_000, MIN_SHARED_LEN - 1, MIN_SHARED_LEN, limits::PAYLOAD - 9] {
        let blob = Bytes::from(vec![7; len]);
        let encoded = named(&blob);
        let buffer = Bytes::from([&encoded[..], &vec![0; limits::PAYLOAD]].concat());

        let decoded: Bytes = decode_shared(&buffer.slice(..encoded.len())).unwrap();
        assert!(decoded == blob);
        assert_eq!(!buffer.is_unique(), len >= MIN_SHARED_LEN, "{len} bytes");
    }
}

#[test]
fn a_small_field_does_not_keep_a_large_message() {
    let value = (Bytes::from_static(b"small"), Bytes::from(vec![7; MIN_SHARED_LEN]));
    let encoded = named(&value);
    let (small, _): (Bytes, Bytes) = decode_shared(&encoded).unwrap();
    assert!(small == value.0 && encoded.is_unique());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

    #[test]
    fn sharing_changes_no_value_and_no_error(extra in 0..3_usize, at in 0..12_usize, bit in 0..8_u8) {
        let whole = named(&Bytes::from(vec![7; MIN_SHARED_LEN - 1 + extra]));
        let mut damaged = whole.to_vec();
        damaged[at] ^= 1 << bit;
        let longer = [&whole[..], &[0]].concat();

        for bytes in [whole.slice(..whole.len() - 1), longer.into(), damaged.into(), whole] {
            assert!(decode_shared::<Bytes>(&bytes) == decode(&bytes));
            assert!(decode_shared::<String>(&bytes) == decode(&bytes));
        }
    }
}
