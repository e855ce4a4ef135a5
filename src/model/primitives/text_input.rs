//! Checks that input files are UTF-8, and strips byte order marks and trailing commas.

/// Magic bytes of formats that users mistake for UTF-8 text, each with a description and a hint.
const NON_UTF8_SIGNATURES: [(&[u8], &str); 5] = [
    (b"\xff\xfe", "UTF-16; save it as UTF-8"),
    (b"\xfe\xff", "UTF-16; save it as UTF-8"),
    (b"\x1f\x8b", "gzip-compressed; decompress it first"),
    (b"\x28\xb5\x2f\xfd", "zstd-compressed; decompress it first"),
    (
        b"PK\x03\x04",
        "a ZIP archive or a workbook; save it as text",
    ),
];

/// Strips the UTF-8 byte order mark, if there is one.
///
/// # Errors
/// Fails if the bytes look like UTF-16, a compressed file or a ZIP archive. The message names the
/// format and the remedy.
pub fn unmarked(bytes: &[u8]) -> Result<&[u8], String> {
    let signature = NON_UTF8_SIGNATURES
        .iter()
        .find(|(magic, _)| bytes.starts_with(magic));
    match (signature, bytes) {
        (Some((_, description)), _) => Err(format!("the input is {description}")),
        // Detect UTF-16 that has no byte order mark: ASCII text in UTF-16 has a zero in every
        // second byte.
        (None, [0, _, ..] | [_, 0, ..]) => {
            Err(format!("the input is {}", NON_UTF8_SIGNATURES[0].1))
        }
        _ => Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)),
    }
}

/// Strips the byte order mark and decodes the bytes as UTF-8.
///
/// # Errors
/// Fails like [`unmarked`], or with the line number of the first invalid byte.
pub fn utf8(bytes: &[u8]) -> Result<&str, String> {
    let bytes = unmarked(bytes)?;
    std::str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line} is not valid UTF-8; save the file as UTF-8")
    })
}

/// Strips trailing whitespace and a trailing comma from a line that was copied from a JSON array.
pub fn without_comma(line: &[u8]) -> &[u8] {
    let line = line.trim_ascii_end();
    line.strip_suffix(b",").unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_bom_and_reports_other_encodings() {
        assert_eq!(unmarked(b"\xef\xbb\xbf{}"), Ok(&b"{}"[..]));
        assert_eq!(unmarked(b""), Ok(&b""[..]));
        for utf16 in [&b"\xff\xfe{\0"[..], b"\xfe\xff\0{", b"{\0}\0", b"\0{\0}"] {
            assert!(unmarked(utf16).unwrap_err().contains("UTF-16"));
        }
        assert!(unmarked(b"\x1f\x8b\x08").unwrap_err().contains("gzip"));
        assert_eq!(utf8("\u{feff}ä".as_bytes()), Ok("ä"));
        let latin = utf8(b"a = 1\nb = \"gr\xfc\xdfe\"").unwrap_err();
        assert!(latin.starts_with("line 2 "), "{latin}");
    }
}
