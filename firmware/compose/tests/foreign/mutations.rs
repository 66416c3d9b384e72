//! Mutation fuzzing of real-world Compose files.

use std::{env, fs, path::Path, time::Duration};

use crate::{cpu_time, deploy};

/// Tokens to insert: YAML, interpolation and Compose syntax.
const TOKENS: &[&str] = &[
    "\n",
    "\n  ",
    "\n      ",
    " ",
    "\t",
    "- ",
    ": ",
    ":",
    "{",
    "}",
    "[",
    "]",
    ", ",
    "'",
    "\"",
    "#",
    "|\n",
    ">-\n",
    "&a ",
    "*a",
    "<<: *a\n",
    "!reset ",
    "!override ",
    "!!str ",
    "!!binary ",
    "---\n",
    "...\n",
    "%YAML 1.1\n",
    "? ",
    "~",
    "null",
    "true",
    "0x",
    "1e999",
    "-9223372036854775809",
    "0",
    "65536",
    "1-65535",
    "$",
    "$$",
    "${",
    "${A:-",
    "${A:?x}",
    "}",
    "\u{0}",
    "\u{feff}",
    "\u{2028}",
    "ä",
    "🦀",
    "\\",
    "\\x",
    "extends: {service: web}\n",
    "include: [compose.yaml]\n",
    "services:",
    "networks:",
    "volumes:",
    "ports:",
    "deploy:",
    "99999999999h",
    "1e30G",
];

/// CPU time limit per file in an unoptimized build.
const TIME: Duration = Duration::from_secs(2);

/// A seeded xorshift generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % limit.max(1) as u64).expect("the value fits")
    }
}

/// Randomly deletes, duplicates, moves and inserts bytes.
fn mutate(mut text: Vec<u8>, rng: &mut Rng) -> Vec<u8> {
    for _ in 0..=rng.below(6) {
        let from = rng.below(text.len());
        let to = (from + rng.below(40)).min(text.len());
        let at = rng.below(text.len());
        let token = TOKENS[rng.below(TOKENS.len())].as_bytes().to_vec();
        match rng.below(5) {
            0 => drop(text.drain(from..to)),
            1 => {
                let part = text[from..to].to_vec();
                drop(text.splice(at..at, part));
            }
            2 if at < text.len() => {
                text[at] = u8::try_from(rng.below(256)).expect("the value fits")
            }
            _ => drop(text.splice(at..at, token)),
        }
    }
    text
}

/// `BRAMBLE_COMPOSE_DAMAGED` sets the number of cases and `BRAMBLE_COMPOSE_SEED` the first seed.
#[test]
fn a_mutated_file_is_parsed_or_rejected() {
    let number = |name: &str, default: u64| {
        env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
    };
    let (count, first) =
        (number("BRAMBLE_COMPOSE_DAMAGED", 1_000), number("BRAMBLE_COMPOSE_SEED", 1));
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/files");
    let mut files: Vec<_> = fs::read_dir(directory)
        .expect("the directory exists")
        .map(|entry| entry.expect("read the entry").path())
        .filter(|path| path.extension().is_some_and(|it| it == "yaml"))
        .collect();
    files.sort();
    let files: Vec<Vec<u8>> =
        files.iter().map(|path| fs::read(path).expect("read the file")).collect();
    let mut accepted = 0;
    for seed in first..first + count {
        let mut rng = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let original = files[rng.below(files.len())].clone();
        let text = mutate(original, &mut rng);
        let variables = mutate(b"A=1\nB='two $A'\nexport C=\"${B:-x}\"\n".to_vec(), &mut rng);
        let started = cpu_time();
        accepted += u64::from(deploy(&text, &[(".env", &variables)]).is_ok());
        let took = cpu_time() - started;
        assert!(took < TIME, "seed {seed} took {took:?}:\n{}", String::from_utf8_lossy(&text));
    }
    assert!(accepted > 0, "none of {count} files parsed: the mutations are too destructive");
}
