//! Options of a harness run: `--minutes 60 --seed 7 --runs 10 --nemesis kill,pause --keep`, and
//! `--bug name` to enable a seeded bug in the nodes.

use crate::fault;

/// `--nemesis` value that chooses the fault families at random from the seed.
pub const RANDOM: &str = "random";

#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// Duration of the fault phase, in which every fault occurs at least once. Start-up, recovery
    /// and checking take extra time. 0 injects one fault of each family.
    pub seconds: u64,
    pub seed: u64,
    /// The fault families to inject. The single value `RANDOM` chooses them from the seed.
    pub nemeses: Vec<String>,
    /// Number of runs, with consecutive seeds.
    pub runs: u64,
    /// Whether to keep the data directories of a run that passed.
    pub keep: bool,
    /// Whether this is an [ageing run](crate::age), which has faults of its own.
    pub age: bool,
    /// Seeded bug to enable in the nodes; needs a build with the `seeded-bugs` feature.
    pub bug: Option<String>,
}

impl Options {
    /// Parses the options in `text`; `seed` is the default seed.
    ///
    /// # Errors
    /// A message that names the invalid option and the valid choices.
    pub fn parse(text: &str, seed: u64) -> Result<Options, String> {
        let mut options = Options {
            seconds: 600,
            seed,
            nemeses: fault::families()
                .filter(|family| *family != fault::NETNS)
                .map(str::to_owned)
                .collect(),
            runs: 1,
            keep: false,
            age: false,
            bug: None,
        };
        let mut words = text.split_whitespace();
        while let Some(word) = words.next() {
            if word == "--keep" {
                options.keep = true;
                continue;
            }
            if word == "--age" {
                options.age = true;
                continue;
            }
            let value = words
                .next()
                .ok_or_else(|| format!("{word} needs a value"))?;
            let number = || value.parse::<u64>().map_err(|e| format!("{word}: {e}"));
            match word {
                "--minutes" => options.seconds = number()? * 60,
                "--seconds" => options.seconds = number()?,
                "--seed" => options.seed = number()?,
                "--runs" => options.runs = number()?,
                "--bug" => options.bug = Some(value.to_owned()),
                "--nemesis" => options.nemeses = value.split(',').map(str::to_owned).collect(),
                _ => {
                    return Err(format!(
                        "unknown option {word}; expected --minutes, --seconds, --seed, --runs, \
                         --nemesis, --age, --bug or --keep"
                    ));
                }
            }
        }
        if options.age && text.contains("--nemesis") {
            return Err("--age has faults of its own; leave out --nemesis".into());
        }
        let known: Vec<&str> = fault::families().collect();
        let is_random = options.nemeses[..] == [RANDOM];
        for name in options.nemeses.iter().filter(|_| !is_random) {
            if !known.contains(&name.as_str()) {
                return Err(format!(
                    "--nemesis {name}: expected {RANDOM} alone, or any of {}",
                    known.join(", ")
                ));
            }
        }
        let has = |name: &str| options.nemeses.iter().any(|n| n == name);
        if let Some(proxy_family) = fault::PROXY_FAMILIES
            .iter()
            .find(|name| has(name) && has(fault::NETNS))
        {
            return Err(format!(
                "--nemesis {proxy_family},{}: the first needs the TCP proxies, which the second \
                 bypasses; choose one",
                fault::NETNS
            ));
        }
        Ok(options)
    }

    /// Returns the arguments that reproduce this run.
    pub fn to_args(&self) -> String {
        let bug = self.bug.as_ref();
        let faults = if self.age {
            "--age".to_owned()
        } else {
            format!("--nemesis {}", self.nemeses.join(","))
        };
        format!(
            "--seconds {} --seed {} {faults}{}",
            self.seconds,
            self.seed,
            bug.map_or(String::new(), |bug| format!(" --bug {bug}"))
        )
    }
}

#[test]
fn parses_and_formats_options() {
    let args = "--minutes 2 --seed 7 --nemesis kill,pause --bug own-clock";
    let options = Options::parse(args, 1).unwrap();
    assert_eq!((options.seconds, options.seed), (120, 7));
    assert_eq!(Options::parse(&options.to_args(), 1).unwrap(), options);
    for (bad, expected) in [
        ("--nemesis flood", "partition"),
        ("--nemesis random,kill", "alone"),
        ("--nemesis netns,kill,wire", "choose one"),
        ("--age --nemesis kill", "leave out"),
        ("--minutes", "value"),
        ("--minutes x", "--minutes"),
        ("--hours 2", "--minutes"),
    ] {
        let error = Options::parse(bad, 1).unwrap_err();
        assert!(error.contains(expected), "{bad}: {error}");
    }
}
