//! Chooses among the regions of a file, so that their holidays are never merged by accident.

use std::collections::BTreeSet;

use super::candidate::Candidate;
use super::error::HolidayError;
use super::text::{clip, is_among};

const ALL: &str = "all";
const NATIONAL: &str = "national";
const EVERYWHERE: &str = "all|national|nationwide|nacional|federal|bundesweit|alle|全国|*";

/// Splits a list of regions. Returns none if it stands for the whole country.
pub fn split(text: &str) -> Vec<String> {
    let names = text.split([',', ';', '|', '、']).map(clip);
    let names = BTreeSet::from_iter(names.filter(|name| !name.is_empty()));
    if (names.iter()).any(|name| is_among(&name.to_lowercase(), EVERYWHERE)) {
        return Vec::new();
    }
    names.into_iter().collect()
}

/// Returns for each candidate whether it belongs to the `chosen` regions.
pub fn select(candidates: &[Candidate], chosen: &[String]) -> Result<Vec<bool>, HolidayError> {
    let mut is_kept = vec![true; candidates.len()];
    let mut chosen = BTreeSet::from_iter(chosen.iter().map(|name| name.trim().to_lowercase()));
    if chosen.contains(ALL) {
        return Ok(is_kept);
    }
    let is_national = chosen.remove(NATIONAL);
    let levels = candidates.iter().map(|one| one.regions.len()).max();
    let mut found = BTreeSet::new();
    let mut undecided = Vec::new();
    for level in 0..levels.unwrap_or(0) {
        let mut is_chosen = |name: &String| {
            // `BY` also selects `DE-BY`.
            let name = name.to_lowercase();
            let short = name
                .split_once('-')
                .filter(|(country, _)| country.len() == 2);
            let hit = chosen.get(&name).or_else(|| chosen.get(short?.1));
            found.extend(hit);
            hit.is_some()
        };
        let has_chosen = |one| at(one, level).iter().filter(|name| is_chosen(name)).count() > 0;
        let hits = Vec::from_iter(candidates.iter().map(has_chosen));
        if !hits.contains(&true) {
            undecided.push(level);
            continue;
        }
        for ((is_kept, is_hit), one) in is_kept.iter_mut().zip(hits).zip(candidates) {
            *is_kept &= is_hit || at(one, level).is_empty();
        }
    }
    if let Some(missing) = chosen.iter().find(|name| !found.contains(name)) {
        let regions = names(
            candidates
                .iter()
                .flat_map(|one| one.regions.iter().flatten()),
        );
        if regions.is_empty() {
            return Err(HolidayError::NoRegions);
        }
        let found = missing.clone();
        return Err(HolidayError::NoSuchRegion { found, regions });
    }
    for level in undecided {
        let kept = candidates.iter().zip(&is_kept).filter(|(_, kept)| **kept);
        let lists = BTreeSet::from_iter(kept.map(|(one, _)| at(one, level)));
        let folded = lists.iter().map(|list| list.join(",").to_lowercase());
        if BTreeSet::from_iter(folded).len() <= 1 {
            continue;
        }
        if !is_national || !lists.iter().any(|list| list.is_empty()) {
            let regions = names(lists.into_iter().flatten());
            return Err(HolidayError::SeveralRegions(regions));
        }
        for (is_kept, one) in is_kept.iter_mut().zip(candidates) {
            *is_kept &= at(one, level).is_empty();
        }
    }
    Ok(is_kept)
}

fn at(candidate: &Candidate, level: usize) -> &[String] {
    candidate.regions.get(level).map_or(&[], Vec::as_slice)
}

fn names<'a>(all: impl Iterator<Item = &'a String>) -> Vec<String> {
    BTreeSet::from_iter(all).into_iter().cloned().collect()
}
