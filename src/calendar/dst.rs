//! What a schedule does at local times that a daylight saving time (DST) transition skips or
//! repeats.

use serde::{Deserialize, Serialize};

/// The policy for local times that are skipped when clocks go forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Gap {
    /// Occurrences at the skipped local times do not fire.
    #[default]
    Skip,
    /// The schedule fires once, right after the clock change, for all occurrences at the skipped
    /// local times.
    After,
}

/// The policy for local times that are repeated when clocks go back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    /// An occurrence at a repeated local time fires only the first time that the clock shows it.
    #[default]
    Once,
    /// An occurrence at a repeated local time fires both times that the clock shows it.
    Twice,
}

/// The policy for daylight saving time transitions. Applies only to expressions with specific
/// hours. An expression that matches every hour fires whenever the local time matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Dst {
    pub gap: Gap,
    pub overlap: Overlap,
}

/// Like [`Overlap`], which is public and exhaustive, with the rules that were added later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverlapRule {
    #[default]
    Once,
    Twice,
    /// An occurrence fires only the second time that the clock shows it, as in Quartz.
    Last,
}

/// Like [`Dst`], with an [`OverlapRule`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DstPolicy {
    pub gap: Gap,
    pub overlap: OverlapRule,
}

impl From<Dst> for DstPolicy {
    fn from(Dst { gap, overlap }: Dst) -> DstPolicy {
        let overlap = match overlap {
            Overlap::Once => OverlapRule::Once,
            Overlap::Twice => OverlapRule::Twice,
        };
        DstPolicy { gap, overlap }
    }
}

impl DstPolicy {
    /// Returns the closest policy that the public type can express.
    pub fn to_public(self) -> Dst {
        let overlap = match self.overlap {
            OverlapRule::Once | OverlapRule::Last => Overlap::Once,
            OverlapRule::Twice => Overlap::Twice,
        };
        Dst {
            gap: self.gap,
            overlap,
        }
    }
}
