//! `cargo yocto-crates write [CHECKOUT]` rewrites the generated files of the Yocto layer. Without
//! arguments, it prints the recipe's crate list.

mod generated;

use std::{env, fs, path::Path};

use anyhow::{Context, Result, bail};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => print!("{}", generated::crates(Path::new(CHECKOUT))?),
        ["write"] => write(Path::new(CHECKOUT))?,
        ["write", checkout] => write(Path::new(checkout))?,
        _ => bail!("usage: cargo yocto-crates [write [CHECKOUT]]"),
    }
    Ok(())
}

fn write(checkout: &Path) -> Result<()> {
    for (name, text) in generated::files(checkout)? {
        let path = checkout.join("yocto-layer/meta-bramble").join(name);
        fs::write(&path, text).with_context(|| format!("failed to write {}", path.display()))?;
    }
    Ok(())
}
