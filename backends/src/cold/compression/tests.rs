//! Tests of compression. `tests/conformance/cold` checks the contract of the seam.

use super::codec::BLOCK_BYTES;
use super::*;
use crate::cold::InMemory;
use dovetail_base::rng::Rng;

const CODECS: &[Compression] = &[
    Compression::Lz4,
    #[cfg(feature = "zstd")]
    Compression::Zstd,
];

fn store(compression: Compression) -> Compressed {
    let mut store = Compressed::new(Box::new(InMemory::default()));
    store.set_compression(compression).unwrap();
    store
}

fn text(len: usize) -> Vec<u8> {
    let lines = (0..).flat_map(|id| format!("{{\"id\":{id},\"state\":\"active\"}},").into_bytes());
    lines.take(len).collect()
}

fn noise(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    Rng::new(1).fill(&mut bytes);
    bytes
}

/// Reads a value in both ways.
fn read(store: &mut Compressed, handle: Handle) -> ColdResult<Vec<u8>> {
    let mut value = b"old contents".to_vec();
    let now = store.read_now(handle, &mut value).map(|()| value);
    store.start_read(handle);
    let mut later = Vec::new();
    store.take_reads(&mut |_, read| later.push(read.map(<[u8]>::to_vec)));
    assert!(later == [now.clone()]);
    now
}

/// Puts a value, reads it back, and returns whether it was compressed.
fn is_compressed(store: &mut Compressed, value: &[u8]) -> bool {
    let handle = store.put(&[value]).unwrap();
    assert!(read(store, handle).unwrap() == value);
    store.value_bytes(handle) < value.len() as u64
}

#[test]
fn values_of_any_length_and_parts_shrink_and_come_back() {
    let blocks = [1, 2, 9].map(|count| count * BLOCK_BYTES);
    let lengths = blocks.into_iter().flat_map(|len| [len - 1, len, len + 1]);
    for len in lengths.chain([300, 4096, 4097]) {
        for &codec in CODECS {
            let mut store = store(codec);
            let value = text(len);
            let parts = [&value[..6], &[], &value[6..len - 9], &value[len - 9..], &[]];
            let handle = store.put(&parts).unwrap();
            assert!(read(&mut store, handle).unwrap() == value, "{len}");
            let (len, raw) = (len as u64, store.raw_bytes(handle));
            assert!(store.value_bytes(handle) < len / 2, "{len}");
            assert!((len..=len + len / 2048).contains(&raw), "{len}");
            let sizes = store.sizes();
            assert_eq!(sizes.live_bytes + sizes.saved_bytes, raw);
            assert!(store.coder.buffer.capacity() <= BUFFER_BYTES_KEPT);
            store.remove(handle);
            assert_eq!(store.sizes().saved_bytes, 0);
        }
    }
    assert_eq!(lengths::rounded(VALUE_BYTES_MAX - 1), VALUE_BYTES_MAX);
}

#[test]
fn a_value_that_does_not_shrink_enough_is_stored_as_it_is() {
    for &codec in CODECS {
        let mut store = store(codec);
        for value in [
            vec![0; VALUE_BYTES_MIN - 1],
            noise(4000),
            [noise(3700), vec![0; 300]].concat(),
            // The first block is the probe.
            [noise(BLOCK_BYTES), vec![0; BLOCK_BYTES]].concat(),
            [vec![0; BLOCK_BYTES], noise(9 * BLOCK_BYTES)].concat(),
        ] {
            assert!(!is_compressed(&mut store, &value), "{}", value.len());
        }
        let sizes = store.sizes();
        assert_eq!((sizes.saved_bytes, sizes.index_memory), (0, 0));
        assert!(is_compressed(&mut store, &[0; VALUE_BYTES_MIN]));
    }
}

#[test]
fn few_incompressible_values_are_tried() {
    let mut backoff = Backoff::default();
    let mut attempts = 0;
    for _ in 0..64_000 {
        if !backoff.skips(1000) {
            attempts += 1;
            backoff.record(1000, false);
        }
    }
    assert!((1000..1020).contains(&attempts), "{attempts}");
}

#[test]
fn the_backoff_spares_other_lengths_and_ends_with_a_success() {
    let mut store = store(Compression::Lz4);
    for _ in 0..100 {
        assert!(!is_compressed(&mut store, &noise(1000)));
    }
    assert!(is_compressed(&mut store, &text(4000)));
    let results = [(); 100].map(|()| is_compressed(&mut store, &text(1000)));
    assert!(!results[0] && results[64] && results.is_sorted());
}

#[test]
fn values_stay_readable_when_the_codec_changes() {
    let mut store = store(Compression::None);
    let value = text(1000);
    let mut handles = Vec::new();
    for &codec in CODECS.iter().chain(&[Compression::None]) {
        store.set_compression(codec).unwrap();
        handles.push(store.put(&[&value]).unwrap());
    }
    for &handle in &handles {
        assert_eq!(read(&mut store, handle).unwrap(), value);
    }
    // The new value gets the handle of a compressed one.
    store.remove(handles[0]);
    assert!(!is_compressed(&mut store, &value));
}

#[test]
#[cfg(not(feature = "zstd"))]
fn a_codec_that_was_not_built_names_its_feature() {
    let mut store = store(Compression::Lz4);
    let error = store.set_compression(Compression::Zstd).unwrap_err();
    assert_eq!(error.kind(), dovetail_seam::error::ErrorKind::Unsupported);
    assert!(
        error
            .message()
            .ends_with("`cargo build --release --features zstd`"),
        "{error}"
    );
    assert!(is_compressed(&mut store, &text(1000)));
}

/// Replaces the bytes that the inner store has for `handle`.
fn overwrite(store: &mut Compressed, handle: Handle, stored: &[u8]) {
    store.inner.remove(handle);
    assert_eq!(store.inner.put(&[stored]), Ok(handle));
}

#[test]
fn damaged_bytes_give_an_error_or_a_value_of_the_right_length() {
    for &codec in CODECS {
        let mut store = store(codec);
        let handle = store.put(&[&text(2000)]).unwrap();
        let mut stored = Vec::new();
        store.inner.read_now(handle, &mut stored).unwrap();
        for at in 0..stored.len() {
            // The checksum of the inner store finds changes that leave the format intact.
            for mask in [1, 3, 0x80, 0xff] {
                let mut changed = stored.clone();
                changed[at] ^= mask;
                overwrite(&mut store, handle, &changed);
                if let Ok(value) = read(&mut store, handle) {
                    assert_eq!(value.len(), 2000);
                }
            }
            overwrite(&mut store, handle, &stored[..at]);
            read(&mut store, handle).unwrap_err();
        }
        overwrite(&mut store, handle, &[&stored, &stored[1..]].concat());
        read(&mut store, handle).unwrap_err();
        overwrite(&mut store, handle, &[9, 0, 0]);
        let error = ColdError::damaged("the compressed value 0 is damaged: there is no codec 9");
        assert_eq!(read(&mut store, handle), Err(error.clone()));
        store.begin_scan();
        let scanned = store.scan(Scanner::Blocking, &mut |_, _| panic!("it is shown"));
        assert_eq!(scanned, Err(error));
    }
}

#[test]
fn the_end_of_a_scan_and_its_errors_wait_for_the_backlog() {
    for last in [Ok(Scanned::End), Err(ColdError::damaged("failed"))] {
        let mut store = store(Compression::Lz4);
        store.begin_scan();
        let value: Box<[u8]> = noise(SCAN_STEP_BYTES).into();
        let values = [(Handle(0), value.clone()), (Handle(1), value)];
        store.backlog.values = values.into();
        store.backlog.bytes = 2 * SCAN_STEP_BYTES;
        assert_eq!(store.backlog.outcome(last.clone()), Ok(Scanned::More));
        for (number, expected) in [(0, Ok(Scanned::More)), (1, last)] {
            let mut shown = Vec::new();
            let scanned = store.scan(Scanner::Slices, &mut |handle, _| shown.push(handle));
            assert_eq!((shown, scanned), (vec![Handle(number)], expected));
        }
    }
}
