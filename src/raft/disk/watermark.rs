//! The threshold below which a disk counts as low on space.

/// A low-space threshold given in bytes is capped at the file system's size divided by this number,
/// so that small file systems remain usable.
const WATERMARK_CAP_DIVISOR: u64 = 10;
/// Hysteresis: a low disk recovers only when free space is this many percent above the threshold.
const HYSTERESIS_PERCENT: u64 = 10;

/// The free space below which submits are rejected, in bytes or as a percentage of the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    Bytes(u64),
    Percent(u8),
}

impl Default for Watermark {
    fn default() -> Watermark {
        Watermark::Bytes(256 << 20)
    }
}

impl Watermark {
    /// Parses `5%`, `512MiB`, `2GiB` or a number of bytes. `0` disables the threshold.
    ///
    /// # Errors
    /// Returns a message that lists the accepted forms.
    pub fn parse(text: &str) -> Result<Watermark, String> {
        let invalid =
            || format!("invalid size {text:?}: expected 5%, 512MiB, 2GiB or a number of bytes");
        let text = text.trim();
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent
                .trim()
                .parse()
                .ok()
                .filter(|percent| *percent <= 100);
            return percent.map(Watermark::Percent).ok_or_else(invalid);
        }
        let units = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40)];
        let unit = units
            .iter()
            .find_map(|(unit, bits)| Some((text.strip_suffix(unit)?, *bits)));
        let (number, bits) = unit.unwrap_or((text, 0));
        let number: u64 = number.trim().parse().map_err(|_| invalid())?;
        number
            .checked_mul(1 << bits)
            .map(Watermark::Bytes)
            .ok_or_else(invalid)
    }

    /// Returns the threshold in bytes for a file system of `total` bytes.
    pub(super) fn bytes(self, total: u64) -> u64 {
        match self {
            Watermark::Bytes(bytes) => bytes.min(total / WATERMARK_CAP_DIVISOR),
            Watermark::Percent(percent) => total / 100 * u64::from(percent),
        }
    }

    /// Returns whether `free` is below the threshold, with hysteresis if it was low before.
    pub(super) fn is_low(self, free: u64, total: u64, was_low: bool) -> bool {
        let mark = self.bytes(total);
        let mark = if was_low {
            mark + mark / 100 * HYSTERESIS_PERCENT
        } else {
            mark
        };
        free < mark
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_watermarks() {
        for (text, mark) in [
            ("5%", Ok(Watermark::Percent(5))),
            ("512MiB", Ok(Watermark::Bytes(512 << 20))),
            (" 2 GiB", Ok(Watermark::Bytes(2 << 30))),
            ("0", Ok(Watermark::Bytes(0))),
            ("101%", Err(())),
            ("-1", Err(())),
            ("5 MB", Err(())),
            ("99999999999TiB", Err(())),
        ] {
            assert_eq!(Watermark::parse(text).map_err(drop), mark, "{text}");
        }
    }

    #[test]
    fn watermark_has_hysteresis() {
        let mark = Watermark::Bytes(100 << 20);
        let total = 10 << 30;
        assert!(!mark.is_low(100 << 20, total, false));
        assert!(mark.is_low((100 << 20) - 1, total, false));
        assert!(
            mark.is_low(105 << 20, total, true),
            "still within the hysteresis"
        );
        assert!(!mark.is_low(111 << 20, total, true));
        assert!(
            !mark.is_low(7 << 20, 64 << 20, false),
            "capped at a tenth of a small file system"
        );
        assert!(!Watermark::Bytes(0).is_low(0, total, true), "off");
        assert!(Watermark::Percent(50).is_low(4 << 30, total, false));
    }
}
