//! Reads vectors from files: `.fvecs` and `.bvecs` of the TEXMEX data sets, and `.npy` of NumPy.
//!
//! The number of rows is checked against the length of the file, and only the rows that are used are read.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};

/// The most components of a vector that Redis accepts.
pub(super) const MAX_DIMENSION: usize = 32_768;

const NPY_MAGIC: &[u8] = b"\x93NUMPY";
/// The header of a plain array has about a hundred bytes.
const MAX_NPY_HEADER: usize = 1 << 16;

/// An open file with rows of equal length.
#[derive(Debug)]
pub(super) struct VectorFile {
    file: File,
    path: String,
    layout: Layout,
    pub(super) rows: usize,
}

#[derive(Clone, Copy, Debug)]
struct Layout {
    /// The offset of the first row.
    start: u64,
    /// The bytes before the components of each row, which hold its dimension: 4 or 0.
    prefix: usize,
    /// The bytes of a component: 4 for a float, 1 for an unsigned integer.
    width: usize,
    dimension: usize,
}

impl Layout {
    const fn row_bytes(self) -> usize {
        self.prefix + self.width * self.dimension
    }
}

impl VectorFile {
    pub(super) fn open(path: &str) -> Result<Self> {
        Self::open_checked(path).with_context(|| path.to_owned())
    }

    /// Opens a file in the format that its extension names, and checks its header and length.
    fn open_checked(path: &str) -> Result<Self> {
        let width = match Path::new(path)
            .extension()
            .map(|extension| extension.to_string_lossy().to_ascii_lowercase())
            .as_deref()
        {
            Some("npy") => None,
            Some("fvecs") => Some(4),
            Some("bvecs") => Some(1),
            _ => bail!("expected clustered, random, or a file NAME.fvecs, NAME.bvecs or NAME.npy"),
        };

        let file = File::open(path)?;
        let (layout, stated_rows) = match width {
            Some(width) => (vecs_layout(&file, width)?, None),
            None => npy_layout(&file).map(|(layout, rows)| (layout, Some(rows)))?,
        };

        let dimension = layout.dimension;
        ensure!(
            (2..=MAX_DIMENSION).contains(&dimension),
            "the dimension {dimension} is not from 2 to {MAX_DIMENSION}"
        );
        let bytes = usize::try_from(file.metadata()?.len().saturating_sub(layout.start))?;
        let rows = bytes / layout.row_bytes();
        ensure!(
            bytes.is_multiple_of(layout.row_bytes())
                && stated_rows.is_none_or(|stated| stated == rows),
            "the file is truncated or damaged: its length does not fit its header"
        );
        ensure!(rows > 0, "the file has no vectors");

        let path = path.to_owned();
        Ok(Self {
            file,
            path,
            layout,
            rows,
        })
    }

    pub(super) const fn dimension(&self) -> usize {
        self.layout.dimension
    }

    /// Reads the row with this number, from 0, and passes it through `prepare`.
    pub(super) fn read(
        &self,
        row: usize,
        prepare: impl FnOnce(Vec<f32>) -> Result<Vec<f32>>,
    ) -> Result<Vec<f32>> {
        let vector = self.components(row).and_then(prepare);
        vector.with_context(|| format!("{}, row {row}", self.path))
    }

    fn components(&self, row: usize) -> Result<Vec<f32>> {
        let layout = self.layout;
        let mut bytes = vec![0; layout.row_bytes()];
        let offset = layout.start + (row * bytes.len()) as u64;
        self.file.read_exact_at(&mut bytes, offset)?;

        let (prefix, components) = bytes.split_at(layout.prefix);
        ensure!(
            layout.dimension.to_le_bytes().starts_with(prefix),
            "its dimension is not that of the first row"
        );

        if layout.width == 1 {
            return Ok(components.iter().copied().map(f32::from).collect());
        }
        let floats = components.as_chunks().0.iter();
        Ok(floats.map(|bytes| f32::from_le_bytes(*bytes)).collect())
    }
}

fn header<const N: usize>(file: &File) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    let read = file.read_exact_at(&mut bytes, 0);
    read.context("reading the header")?;
    Ok(bytes)
}

fn vecs_layout(file: &File, width: usize) -> Result<Layout> {
    Ok(Layout {
        start: 0,
        prefix: 4,
        width,
        dimension: u32::from_le_bytes(header(file)?) as usize,
    })
}

/// Returns the layout, and the number of rows that the header states.
fn npy_layout(file: &File) -> Result<(Layout, usize)> {
    let [magic @ .., version, _, a, b, c, d] = header::<12>(file)?;
    ensure!(magic == NPY_MAGIC, "this is no .npy file");
    let (offset, length) = match version {
        1 => (10, usize::from(u16::from_le_bytes([a, b]))),
        2 | 3 => (12, u32::from_le_bytes([a, b, c, d]) as usize),
        _ => bail!("version {version} of the .npy format is not supported"),
    };
    ensure!(length <= MAX_NPY_HEADER, "the header is too long");

    let mut text = vec![0; length];
    let read = file.read_exact_at(&mut text, offset);
    read.context("reading the header")?;

    // The header is a Python dictionary: `{'descr': '<f4', 'fortran_order': False, 'shape': (3, 2), }`.
    let text = String::from_utf8_lossy(&text);
    let compact = text.replace(' ', "").replace('"', "'");
    let shape = || {
        let sizes = compact.split_once("'shape':(")?.1.split_once(')')?.0;
        let (rows, dimension) = sizes.trim_end_matches(',').split_once(',')?;
        rows.parse().ok().zip(dimension.parse().ok())
    };
    let is_plain = compact.contains("'descr':'<f4'") && compact.contains("'fortran_order':False");
    let (Some((rows, dimension)), true) = (shape(), is_plain) else {
        bail!(
            "expected a 2-D array of little-endian float32 in C order, found {}; \
            convert it with numpy.ascontiguousarray(array, dtype='<f4')",
            text.trim().escape_debug().to_string().replace("\\'", "'")
        );
    };

    let layout = Layout {
        start: offset + length as u64,
        prefix: 0,
        width: 4,
        dimension,
    };
    Ok((layout, rows))
}

#[cfg(test)]
mod tests {
    use dovetail_testkit::process::TempDir;

    use super::super::data::bytes_of;
    use super::*;

    fn read_all(name: &str, bytes: &[u8]) -> Result<Vec<Vec<f32>>> {
        let folder = TempDir::new()?;
        let path = folder.path().join(name);
        std::fs::write(&path, bytes)?;
        let file = VectorFile::open(&path.to_string_lossy())?;
        (0..file.rows).map(|row| file.read(row, Ok)).collect()
    }

    /// A file as NumPy writes it, with the numbers 1 to 4.
    fn npy(descr: &str, fortran: &str, shape: &str) -> Vec<u8> {
        let text =
            format!("{{'descr': '{descr}', 'fortran_order': {fortran}, 'shape': {shape}, }}");
        let text = format!("{text:117}\n");
        let numbers = bytes_of(&[1.0, 2.0, 3.0, 4.0]);
        [b"\x93NUMPY\x01\0\x76\0", text.as_bytes(), &numbers].concat()
    }

    #[test]
    fn all_formats_give_the_same_rows() {
        let row = |vector| [vec![2, 0, 0, 0], bytes_of(vector)].concat();
        for (name, bytes) in [
            ("a.fvecs", [row(&[1.0, 2.0]), row(&[3.0, 4.0])].concat()),
            ("a.bvecs", vec![2, 0, 0, 0, 1, 2, 2, 0, 0, 0, 3, 4]),
            ("a.npy", npy("<f4", "False", "(2, 2)")),
        ] {
            assert_eq!(read_all(name, &bytes).unwrap(), [[1.0, 2.0], [3.0, 4.0]]);
        }
    }

    #[test]
    fn other_and_damaged_files_are_refused_with_the_reason() {
        #[rustfmt::skip]
        let cases = [
            ("a.txt", vec![], "NAME.fvecs"),
            ("a.fvecs", vec![], "reading the header"),
            ("a.fvecs", vec![255; 8], "the dimension 4294967295 is not"),
            ("a.fvecs", vec![2, 0, 0, 0, 1], "truncated"),
            ("a.bvecs", vec![2, 0, 0, 0, 1, 2, 3, 0, 0, 0, 3, 4], "row 1: its dimension"),
            ("a.npy", vec![0; 64], "no .npy file"),
            ("a.npy", b"\x93NUMPY\x02\0\xff\xff\xff\xff".to_vec(), "too long"),
            ("a.npy", npy("<f8", "False", "(1, 2)"), "found {'descr': '<f8'"),
            ("a.npy", npy(">f4", "False", "(2, 2)"), "little-endian"),
            ("a.npy", npy("<f4", "True", "(2, 2)"), "C order"),
            ("a.npy", npy("<f4", "False", "(4,)"), "2-D"),
            ("a.npy", npy("<f4", "False", "(1, 2, 2)"), "2-D"),
            ("a.npy", npy("<f4", "False", "(9999999999999999, 2)"), "truncated"),
        ];
        for (name, bytes, part) in cases {
            let error = format!("{:#}", read_all(name, &bytes).unwrap_err());
            assert!(error.contains(part), "{part}: {error}");
        }
    }
}
