//! `cargo simulate --seed S --hours H [--worlds N] [--trace] [--overtake]`: simulated clusters, see
//! [`bramble_simulation`].

use std::{env, process::ExitCode, time::Instant};

use bramble_simulation::{Options, Summary, simulate};

const USAGE: &str =
    "usage: cargo simulate [--seed S] [--hours H] [--worlds N] [--trace] [--overtake] [--volumes]";

fn main() -> ExitCode {
    let Some(parsed) = parse_arguments(env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let started_at = Instant::now();
    let mut total = Summary::default();
    for seed in (parsed.seed..).take(parsed.worlds) {
        match simulate(seed, parsed.hours, parsed.options) {
            Ok(summary) => total.add(&summary),
            Err(failure) => {
                eprintln!("{failure}");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{total} in {:.1} s", started_at.elapsed().as_secs_f64());
    ExitCode::SUCCESS
}

struct Arguments {
    seed: u64,
    hours: u64,
    worlds: usize,
    options: Options,
}

fn parse_arguments(mut arguments: impl Iterator<Item = String>) -> Option<Arguments> {
    let mut parsed = Arguments { seed: 1, hours: 1, worlds: 1, options: Options::default() };
    while let Some(name) = arguments.next() {
        match name.as_str() {
            "--seed" => parsed.seed = arguments.next()?.parse().ok()?,
            "--hours" => parsed.hours = arguments.next()?.parse().ok()?,
            "--worlds" => parsed.worlds = arguments.next()?.parse().ok()?,
            "--volumes" => parsed.options.tracks_volumes = true,
            "--trace" => parsed.options.is_traced = true,
            "--overtake" => parsed.options.responses_overtake = true,
            _ => return None,
        }
    }
    Some(parsed)
}
