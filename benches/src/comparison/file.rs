//! Reads the JSON file of an earlier comparison.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use lock_lab::failure::Failure;
use lock_lab::invocation;
use serde::Deserialize;

use super::data::{Comparison, FORMAT};
use crate::exit::Misuse;

/// Far more than the file of a full comparison.
const MAX_MEBIBYTES: u64 = 64;

/// Reads a `compare.json`.
///
/// # Errors
///
/// If the file cannot be read or is too large, or if it is not a comparison in the format of this version.
pub(crate) fn read(path: &Path) -> Result<Comparison, Failure> {
    #[derive(Deserialize)]
    struct AnyFormat {
        format: u32,
    }

    let misuse = |problem: String| Misuse(format!("{}: {problem}", path.display()));
    let damaged = |error| misuse(format!("the file is damaged: {error}"));
    let text = decode(&read_bytes(path).map_err(|error| misuse(error.to_string()))?);
    let AnyFormat { format } = serde_json::from_str(&text).map_err(|error| {
        if !error.is_data() && text.trim_start().starts_with('{') {
            return damaged(error);
        }
        misuse(format!("this is not the JSON file of a comparison; `{} compare` writes one", invocation::command()))
    })?;
    if format != FORMAT {
        return Err(misuse(format!(
            "it has format {format}, and this version of Hasp reads format {FORMAT}; make a new run to compare with"
        ))
        .into());
    }
    Ok(serde_json::from_str(&text).map_err(damaged)?)
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let limit = MAX_MEBIBYTES << 20;
    let mut bytes = Vec::new();
    if File::open(path)?.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::Error::other(format!(
            "it is larger than {MAX_MEBIBYTES} MiB; name the JSON file of a comparison"
        )));
    }
    Ok(bytes)
}

/// Editors and shells on Windows begin a file with a byte order mark, and some write UTF-16.
fn decode(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(unit)))
    };
    match bytes {
        [0xFF, 0xFE, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => utf16(text, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, text @ ..] | text => String::from_utf8_lossy(text).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::tests::sample;

    #[test]
    fn a_file_of_another_format_is_refused_with_a_reason() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run.json");
        for (content, reason) in [
            ("{\"format\": 7, \"new\": true}", "it has format 7, and this version of Hasp reads format 1"),
            ("{\"format\": 1}", "the file is damaged: missing field"),
            ("{\"format\": 1, \"ha", "the file is damaged: EOF"),
            ("<!DOCTYPE html>", "this is not the JSON file of a comparison"),
            ("[1, 2]", "this is not the JSON file of a comparison"),
        ] {
            std::fs::write(&path, content).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(error.contains(reason) && error.contains("run.json"), "{error}");
        }
    }

    #[test]
    fn a_file_that_is_too_large_is_refused() {
        let sparse = tempfile::NamedTempFile::new().unwrap();
        sparse.as_file().set_len(65 << 20).unwrap();
        let error = read(sparse.path()).unwrap_err().to_string();
        assert!(error.contains("larger than 64 MiB"), "{error}");
    }

    #[test]
    fn a_file_is_read_with_or_without_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let json = serde_json::to_string(&sample()).unwrap();
        let marked = format!("\u{feff}{json}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        for content in
            [json.into_bytes(), marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        {
            std::fs::write(&file, content).unwrap();
            assert_eq!(read(file.path()).unwrap(), sample());
        }
    }
}
