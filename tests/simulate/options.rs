//! Options of a long simulation, read from the variable `SIMULATE`: `--seeds 500 --seconds 60
//! --jobs 2`.

/// The parsed content of `SIMULATE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub from: u64,
    pub seeds: u64,
    pub seconds: u64,
    pub jobs: usize,
    /// Whether to print the full trace (`--trace`).
    pub trace: bool,
    /// Whether to break one node for good and check progress (`--progress`).
    pub progress: bool,
}

impl Options {
    #[allow(clippy::disallowed_methods)] // The tests have no other source of configuration.
    pub fn from_env() -> Options {
        Options::parse(&std::env::var("SIMULATE").unwrap_or_default())
    }

    fn parse(line: &str) -> Options {
        let mut options = Options {
            from: 1,
            seeds: 20,
            seconds: 60,
            jobs: 1,
            trace: false,
            progress: false,
        };
        let mut words = line.split_whitespace();
        while let Some(name) = words.next() {
            let mut number = || {
                let word = words.next().unwrap_or_default();
                let number = word.parse::<u64>();
                number.unwrap_or_else(|e| panic!("SIMULATE: {name} needs a number: {e}"))
            };
            match name {
                "--seed" => (options.from, options.seeds) = (number(), 1),
                "--from" => options.from = number(),
                "--seeds" => options.seeds = number(),
                "--seconds" => options.seconds = number(),
                "--jobs" => options.jobs = number().max(1) as usize,
                "--progress" => options.progress = true,
                "--trace" | "--words" => options.trace = true,
                _ => panic!(
                    "SIMULATE: unknown option {name:?}; expected --seed, --from, --seeds, \
                     --seconds, --jobs, --progress or --trace"
                ),
            }
        }
        options
    }
}

#[test]
fn parses_options() {
    let options = Options::parse("--seeds 5 --from 3 --seconds 60 --jobs 2 --trace --progress");
    let expected = Options {
        from: 3,
        seeds: 5,
        seconds: 60,
        jobs: 2,
        trace: true,
        progress: true,
    };
    assert_eq!(options, expected);
    assert_eq!(Options::parse("--seed 9").from, 9);
    assert_eq!(Options::parse("--seed 9").seeds, 1);
}
