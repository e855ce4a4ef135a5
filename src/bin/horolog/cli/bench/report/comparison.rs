//! The results of a second binary (`--compare`), and the ratios between the two.

use serde::Serialize;

use super::{Measurement, print_figures};
use crate::cli::output::{print_line, print_table};

/// The results of the reference binary.
#[derive(Debug, Serialize)]
pub struct BinaryComparison {
    binary: String,
    figures: Vec<Measurement>,
    ratios: Vec<Ratios>,
}

/// One result of the binary under test, divided by the same result of the reference.
#[derive(Debug, Serialize)]
struct Ratios {
    id: &'static str,
    what: String,
    value: Option<f64>,
    p50: Option<f64>,
    p99: Option<f64>,
    max: Option<f64>,
    cpu: Option<f64>,
}

impl BinaryComparison {
    pub fn new(binary: String) -> BinaryComparison {
        BinaryComparison {
            binary,
            figures: Vec::new(),
            ratios: Vec::new(),
        }
    }

    /// Adds the results of one scenario. Labels contain measured numbers, so results are paired in
    /// order among those whose labels differ only in digits.
    pub fn add(&mut self, tested: &[Measurement], reference: Vec<Measurement>) {
        let key = |m: &Measurement| (m.id, m.what.replace(|c: char| c.is_ascii_digit(), ""));
        let mut unpaired: Vec<&Measurement> = reference.iter().collect();
        for figure in tested {
            if let Some(at) = unpaired.iter().position(|other| key(other) == key(figure)) {
                self.ratios.push(Ratios::new(figure, unpaired.remove(at)));
            }
        }
        self.figures.extend(reference);
    }

    pub fn print(&self) {
        print_line(&format!("\nReference: {}", self.binary));
        print_figures(&self.figures);
        print_line("\nBinary under test ÷ reference");
        let header = [
            "id",
            "measurement",
            "value",
            "p50",
            "p99",
            "max",
            "CPU/task",
        ];
        print_table(&header, self.ratios.iter().map(Ratios::row));
    }
}

impl Ratios {
    fn new(tested: &Measurement, reference: &Measurement) -> Ratios {
        let ratio = |pick: fn(&Measurement) -> Option<f64>| {
            Some(pick(tested)? / pick(reference)?).filter(|ratio| ratio.is_finite())
        };
        Ratios {
            id: tested.id,
            what: tested.what.clone(),
            value: ratio(|m| m.value),
            p50: ratio(|m| Some(m.latency?.p50_us as f64)),
            p99: ratio(|m| Some(m.latency?.p99_us as f64)),
            max: ratio(|m| Some(m.latency?.max_us as f64)),
            cpu: ratio(|m| m.cpu_us),
        }
    }

    fn row(&self) -> Vec<String> {
        let ratios = [self.value, self.p50, self.p99, self.max, self.cpu];
        let mut row = vec![self.id.to_owned(), self.what.clone()];
        row.extend(ratios.map(|ratio| ratio.map_or(String::new(), |r| format!("{r:.2}"))));
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_results_in_order_ignoring_numbers_in_labels() {
        let figure = |what: &str, value| Measurement::new("S1", what).value(value, "/s");
        let tested = [
            figure("only tested", 1.0),
            figure("submits at 900/s", 900.0),
            figure("submits at 60/s", 60.0),
            figure("elections", 0.0),
        ];
        let reference = vec![
            figure("submits at 450/s", 450.0),
            figure("only reference", 1.0),
            figure("submits at 120/s", 120.0),
            figure("elections", 0.0),
        ];
        let mut comparison = BinaryComparison::new("old".into());
        comparison.add(&tested, reference);
        let ratios: Vec<_> = comparison.ratios.iter().map(|r| r.value).collect();
        assert_eq!(ratios, [Some(2.0), Some(0.5), None]);
        assert_eq!(comparison.figures.len(), 4);
    }
}
