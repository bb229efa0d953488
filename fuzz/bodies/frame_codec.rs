//! Fuzzes `FrameReader`. A byte stream yields the same frames and the same error however it is split, and the reader
//! buffers less than one frame.

use process_hub_core::wire::{FrameError, FrameReader, PREFIX, write_frame};

const LIMIT: usize = 300;

/// Runs one fuzz input: the first byte seeds the sizes of the pieces, and the rest is the stream.
pub fn run(bytes: &[u8]) {
    let Some((&seed, stream)) = bytes.split_first() else { return };
    let (frames, end) = read(stream, usize::MAX);
    let mut size = usize::from(seed);
    let mut reader = FrameReader::with_limit(LIMIT);
    let mut cut = (Vec::new(), Ok(()));
    let mut rest = stream;
    while !rest.is_empty() {
        size = size * 31 % 61;
        let (piece, after) = rest.split_at(rest.len().min(size + 1));
        rest = after;
        reader.push(piece);
        drain(&mut reader, &mut cut);
        assert!(reader.buffered() < LIMIT + PREFIX, "less than a frame stays");
    }
    assert_eq!(cut, (frames.clone(), end), "cut or whole, the same");

    // Writing the frames again reproduces the stream, up to the error or the incomplete tail.
    let mut written = Vec::new();
    for frame in &frames {
        write_frame(frame, &mut written).expect("a frame that was read can be written");
    }
    assert!(stream.starts_with(&written));
    match end {
        Err(FrameError::Empty) => assert!(stream[written.len()..].starts_with(&[0; PREFIX])),
        Err(FrameError::TooLarge { len, limit }) => assert!(len > limit && limit == LIMIT),
        Err(_) => {}
        Ok(()) => assert!(stream.len() - written.len() < LIMIT + PREFIX),
    }
}

type Found = (Vec<Vec<u8>>, Result<(), FrameError>);

fn read(stream: &[u8], piece: usize) -> Found {
    let mut reader = FrameReader::with_limit(LIMIT);
    let mut found = (Vec::new(), Ok(()));
    for piece in stream.chunks(piece) {
        reader.push(piece);
        drain(&mut reader, &mut found);
    }

    found
}

fn drain(reader: &mut FrameReader, found: &mut Found) {
    loop {
        match reader.next() {
            Ok(Some(frame)) => found.0.push(frame.to_vec()),
            Ok(None) => return,
            Err(error) => {
                assert_eq!(reader.next(), Err(error), "an error is final");
                found.1 = Err(error);
                return;
            }
        }
    }
}
