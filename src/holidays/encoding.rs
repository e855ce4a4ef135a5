//! Detects the character encoding of a holiday file, and decodes it.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, GBK, UTF_8, UTF_16BE, UTF_16LE};

use super::error::HolidayError;

/// Words of Chinese holiday files, whose GBK bytes are unlikely in text of another encoding.
const GBK_WORDS: [&str; 12] = [
    "班",
    "休",
    "节",
    "假",
    "工作日",
    "元旦",
    "除夕",
    "清明",
    "五一",
    "端午",
    "中秋",
    "国庆",
];

/// The accented letters of the words that give an entry its meaning, which macOS may write as a
/// letter and a combining mark.
const COMPOSED: [(&str, &str); 10] = [
    ("и\u{306}", "й"),
    ("И\u{306}", "Й"),
    ("е\u{308}", "ё"),
    ("Е\u{308}", "Ё"),
    ("у\u{306}", "ў"),
    ("a\u{301}", "á"),
    ("e\u{301}", "é"),
    ("i\u{301}", "í"),
    ("o\u{308}", "ö"),
    ("u\u{308}", "ü"),
];

/// Converts UTF-16 to UTF-8, because all later steps assume that ASCII characters are single bytes.
/// Also returns the encoding of the result, if it is known.
pub fn without_utf16(
    bytes: &[u8],
    given: Option<&'static Encoding>,
) -> (Vec<u8>, Option<&'static Encoding>) {
    let marked = Encoding::for_bom(bytes).map(|(encoding, _)| encoding);
    match marked.or(given) {
        Some(wide) if wide == UTF_16LE || wide == UTF_16BE => {
            (wide.decode(bytes).0.into_owned().into(), Some(UTF_8))
        }
        encoding => (bytes.to_vec(), encoding),
    }
}

/// Decodes text, and adds a note if the encoding had to be guessed.
pub fn decode(
    bytes: &[u8],
    given: Option<&'static Encoding>,
    notes: &mut Vec<String>,
) -> Result<String, HolidayError> {
    let decode_as = |encoding: &'static Encoding| {
        let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
        text.map(String::from)
    };
    let guess = (given.is_none() && decode_as(UTF_8).is_none()).then(|| {
        // The detector needs more text than a short file has, and a wrong guess would hide the
        // character that marks a working day.
        if decode_as(GBK).is_some_and(|text| GBK_WORDS.iter().any(|word| text.contains(word))) {
            return GBK;
        }
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(bytes, true);
        detector.guess(None, Utf8Detection::Deny)
    });
    let encoding = given.or(guess).unwrap_or(UTF_8);
    if let Some(guess) = guess {
        notes.push(format!(
            "read as {}; --encoding selects another",
            guess.name()
        ));
    }
    let text = decode_as(encoding).ok_or(HolidayError::WrongEncoding(encoding.name()))?;
    let compose = |text: String, (parts, letter): (&str, &str)| text.replace(parts, letter);
    Ok(COMPOSED.into_iter().fold(text, compose))
}
