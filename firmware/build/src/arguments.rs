//! Build arguments (`--build-arg` and `ARG`) and their scopes.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::Platform;

/// The proxy arguments, which need no `ARG` and are left out of the image history.
const PREDEFINED: [&str; 10] = [
    "ALL_PROXY",
    "FTP_PROXY",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "all_proxy",
    "ftp_proxy",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// Values by name; `None` is an argument without a value.
type Values = BTreeMap<String, Option<String>>;

/// The arguments of a build, as one of its stages sees them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arguments {
    /// The client's `--build-arg` values.
    provided: Values,
    /// The arguments declared before the first stage, and the automatic platform arguments.
    global: Values,
    /// The arguments that this stage has declared or inherited.
    stage: Values,
    /// The names that any `ARG` has declared.
    used: BTreeSet<String>,
}

impl Arguments {
    /// Combines the client's arguments with the automatic ones. `variant` belongs to `target`.
    pub(crate) fn new(
        provided: Values,
        native: &Platform,
        target: &Platform,
        variant: &str,
    ) -> Self {
        let mut global = Values::new();
        for (kind, platform, variant) in [("TARGET", target, variant), ("BUILD", native, "")] {
            let (os, architecture) = (platform.os.as_str(), platform.architecture.as_str());
            let variant = match (architecture, variant) {
                ("arm", "") => "v7",
                ("arm64", "v8") | ("amd64", "v1") => "",
                _ => variant,
            };
            let platform = format!("{os}/{architecture}/{variant}");
            for (name, value) in [
                ("PLATFORM", platform.trim_end_matches('/')),
                ("OS", os),
                ("OSVERSION", ""),
                ("ARCH", architecture),
                ("VARIANT", variant),
            ] {
                global.insert(format!("{kind}{name}"), Some(value.to_owned()));
            }
        }
        Self { provided, global, ..Self::default() }
    }

    /// Starts a stage's scope. A stage that is based on another one inherits that stage's arguments.
    pub(crate) fn begin_stage(&mut self, parent: Option<&Self>) {
        self.stage = parent.map(|parent| parent.stage.clone()).unwrap_or_default();
    }

    /// An `ARG` before the first stage. Without a value it keeps an earlier or automatic one.
    pub(crate) fn add_global(&mut self, name: String, value: Option<String>) {
        let value = value.or_else(|| self.global.get(&name).cloned().flatten());
        self.used.insert(name.clone());
        self.global.insert(name, value);
    }

    /// An `ARG`. Without a value it keeps an inherited one, unless a global argument provides one.
    pub(crate) fn add(&mut self, name: String, value: Option<String>) {
        let global = || self.global.get(&name).cloned().flatten();
        let value = value.or_else(global).or_else(|| self.stage.get(&name).cloned().flatten());
        self.used.insert(name.clone());
        self.stage.insert(name, value);
    }

    /// An argument's value in a `FROM` instruction.
    pub(crate) fn global_value(&self, name: &str) -> Option<String> {
        let is_known = self.global.contains_key(name) || PREDEFINED.contains(&name);
        is_known.then(|| self.value(name, &self.global)).flatten()
    }

    /// The arguments in the current stage's scope.
    pub(crate) fn visible(&self) -> BTreeMap<String, String> {
        let names = self.stage.keys().map(String::as_str).chain(PREDEFINED);
        let value = |name: &str| Some((name.to_owned(), self.value(name, &self.stage)?));
        names.filter_map(value).collect()
    }

    /// Whether an argument is recorded with a command. Predefined ones are only if declared.
    pub(crate) fn is_part_of_command(&self, name: &str) -> bool {
        self.stage.contains_key(name) || !PREDEFINED.contains(&name)
    }

    /// The client's arguments that no `ARG` has declared.
    pub(crate) fn unused(&self) -> Vec<&str> {
        let names = self.provided.keys().map(String::as_str);
        names.filter(|name| !self.used.contains(*name) && !PREDEFINED.contains(name)).collect()
    }

    fn value(&self, name: &str, known: &Values) -> Option<String> {
        let lookup = |values: &Values| values.get(name).cloned().flatten();
        lookup(&self.provided).or_else(|| lookup(known)).or_else(|| lookup(&self.global))
    }
}

#[cfg(test)]
mod tests {
    use super::{Arguments, Platform, Values};

    fn some(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    fn linux(architecture: &str) -> Platform {
        Platform { os: "linux".to_owned(), architecture: architecture.to_owned() }
    }

    #[test]
    fn platform_arguments_describe_the_node_and_the_target() {
        let mut arguments = Arguments::new(Values::new(), &linux("arm64"), &linux("arm"), "v6");
        arguments.add_global("TARGETVARIANT".to_owned(), None);
        let names = ["BUILDPLATFORM", "BUILDVARIANT", "TARGETPLATFORM", "TARGETVARIANT"];
        let expected = ["linux/arm64", "", "linux/arm/v6", "v6"];
        assert_eq!(names.map(|name| arguments.global_value(name)), expected.map(some));
    }

    #[test]
    fn a_declared_argument_has_the_given_value_or_its_default() {
        let provided = [("A", some("given")), ("NOBODY", some("1")), ("HTTP_PROXY", some("p"))];
        let provided = provided.map(|(name, value)| (name.to_owned(), value)).into();
        let mut arguments = Arguments::new(provided, &linux("arm64"), &linux("arm64"), "");
        arguments.add_global("VERSION".to_owned(), some("1"));
        assert_eq!(arguments.global_value("VERSION"), some("1"));
        assert_eq!(arguments.global_value("TARGETARCH"), some("arm64"));
        assert_eq!(arguments.global_value("A"), None, "the argument was not declared");
        assert_eq!(arguments.visible().keys().collect::<Vec<_>>(), ["HTTP_PROXY"]);
        for (name, default) in [("A", some("default")), ("VERSION", None), ("EMPTY", None)] {
            arguments.add(name.to_owned(), default);
        }
        let visible = arguments.visible();
        assert_eq!((&*visible["A"], &*visible["VERSION"]), ("given", "1"));
        assert!(!visible.contains_key("EMPTY"));
        assert_eq!(arguments.unused(), ["NOBODY"]);
        assert!(!arguments.is_part_of_command("HTTP_PROXY") && arguments.is_part_of_command("A"));
        let parent = arguments.clone();
        arguments.begin_stage(Some(&parent));
        assert_eq!(arguments.visible(), visible);
        arguments.begin_stage(None);
        assert!(!arguments.visible().contains_key("A"));
    }
}
