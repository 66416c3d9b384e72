//! Attributes that replace `#[test]` and declare the test's tier.
//!
//! nextest selects tests only by name, so the tier becomes the last part of the name:
//! `#[tier::wide] fn works()` is the test `works::wide`. The profiles in `.config/nextest.toml`
//! match that part.

#![forbid(unsafe_code)]

use proc_macro::TokenStream;

/// A data-safety test, or the smoke test of a feature. `tests/run` runs it.
#[proc_macro_attribute]
pub fn core(arguments: TokenStream, function: TokenStream) -> TokenStream {
    declare("core", &arguments, function)
}

/// Any other test that CI runs without emulation.
#[proc_macro_attribute]
pub fn wide(arguments: TokenStream, function: TokenStream) -> TokenStream {
    declare("wide", &arguments, function)
}

/// A test that CI runs on emulated boards.
#[proc_macro_attribute]
pub fn board(arguments: TokenStream, function: TokenStream) -> TokenStream {
    declare("board", &arguments, function)
}

/// A test that is too slow for CI, or needs something that CI lacks.
#[proc_macro_attribute]
pub fn deep(arguments: TokenStream, function: TokenStream) -> TokenStream {
    declare("deep", &arguments, function)
}

/// A test that needs a release build or an earlier release.
#[proc_macro_attribute]
pub fn release(arguments: TokenStream, function: TokenStream) -> TokenStream {
    declare("release", &arguments, function)
}

/// Adds a module with the function's name, whose one test calls the function.
fn declare(tier: &str, arguments: &TokenStream, mut function: TokenStream) -> TokenStream {
    assert!(arguments.is_empty(), "a tier takes no arguments");
    let tokens = function.clone().into_iter().map(|token| token.to_string());
    let name = tokens.skip_while(|token| token != "fn").nth(1).expect("a tier needs a function");
    let module = format!(
        "#[cfg(test)] mod {name} {{
            #[test] fn {tier}() -> impl ::std::process::Termination {{ super::{name}() }}
        }}"
    );
    function.extend(module.parse::<TokenStream>().expect("the module is valid Rust"));
    function
}
