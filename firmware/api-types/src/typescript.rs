//! Generates the dashboard's TypeScript declarations.
//!
//! ts-rs declares a key as optional only if its own `serde` attribute has both `default` and
//! `skip_serializing_if`. The unions leave out `Other`, so that tsc rejects a misspelt value.

use std::{any::TypeId, collections::BTreeMap, env, fs};

use ts_rs::{Config, TS, TypeVisitor};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dashboard/assets/lib/api-types.d.ts");
const HEAD: &str =
    "// Generated from firmware/api-types by `cargo dashboard-types`. Do not edit.\n";

/// Collects the declarations of the visited types, and of those that they contain.
struct Declarations {
    config: Config,
    by_name: BTreeMap<String, Declaration>,
}

struct Declaration {
    source: TypeId,
    text: String,
}

impl TypeVisitor for Declarations {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        // Primitives and collections need no declaration.
        if T::output_path().is_none() {
            return;
        }
        let name = T::ident(&self.config);
        let source = TypeId::of::<T>();
        if let Some(known) = self.by_name.get(&name) {
            assert_eq!(known.source, source, "two types are named {name}: give one `ts(rename)`");
            return;
        }
        let text = lay_out(&T::decl(&self.config));
        self.by_name.insert(name, Declaration { source, text });
        T::visit_dependencies(self);
    }
}

/// Puts each key on a line. Comments are left out, so that rewording one does not outdate the file.
fn lay_out(declaration: &str) -> String {
    let lines = declaration.lines().map(str::trim);
    let code = Vec::from_iter(lines.filter(|line| !line.starts_with(['/', '*']))).join(" ");
    let code = code.replace("= { ", "= {\n  ").replace(", };", ",\n};");
    let mut text = String::new();
    let mut depth = 0;
    for character in code.chars() {
        depth +=
            i32::from(matches!(character, '[' | '<')) - i32::from(matches!(character, ']' | '>'));
        if character == ' ' && depth == 0 && text.ends_with(',') {
            text += "\n ";
        }
        text.push(character);
    }
    format!("\nexport {text}\n")
}

/// The declarations of the bodies that the dashboard reads.
fn declarations() -> String {
    let config = Config::new().with_large_int("number");
    let mut all = Declarations { config, by_name: BTreeMap::new() };
    all.visit::<crate::acme::AcmeStatus>();
    all.visit::<crate::acme::LocalCaStatus>();
    all.visit::<crate::apps::AppDetails>();
    all.visit::<crate::apps::AppStatus>();
    all.visit::<crate::apps::Catalog>();
    all.visit::<crate::apps::Installation>();
    all.visit::<crate::apps::InstalledApp>();
    all.visit::<crate::apps::SignIn>();
    all.visit::<crate::credential::ListedCredential>();
    all.visit::<crate::disk::DiskList>();
    all.visit::<crate::files::FilePage>();
    all.visit::<crate::ingress::IngressStatus>();
    all.visit::<crate::initial_data::SuppliedData>();
    all.visit::<crate::live::Cluster>();
    all.visit::<crate::live::Node>();
    all.visit::<crate::live::PendingNode>();
    all.visit::<crate::live::Readings>();
    all.visit::<crate::live::Service>();
    all.visit::<crate::live::Task>();
    all.visit::<crate::notifications::ListedChannels>();
    all.visit::<crate::offsite::OffsiteStatus>();
    all.visit::<crate::operation::OperationStatus>();
    all.visit::<crate::os::OsStatus>();
    all.visit::<crate::os::OsUpdates>();
    all.visit::<crate::os::RolloutStatus>();
    all.visit::<crate::protection::ProtectionPlan>();
    all.visit::<crate::protection::ProtectionStatus>();
    all.visit::<crate::registry::ListedLogin>();
    all.visit::<crate::rehearsal::Survival>();
    all.visit::<crate::retirement::RetirementPlan>();
    all.visit::<crate::secret_or_config::SecretOrConfig>();
    all.visit::<crate::settings::ListedSettings>();
    all.visit::<crate::self_test::SelfTest>();
    all.visit::<crate::shared_folders::AddedSharedFolder>();
    all.visit::<crate::shared_folders::SharedFolderList>();
    all.visit::<crate::shared_folders::SharingLogin>();
    all.visit::<crate::stack::ErrorLocation>();
    all.visit::<crate::stack::Revision>();
    all.visit::<crate::stack::StackSources>();
    all.visit::<crate::stack_backup::StackBackupList>();
    all.visit::<crate::stack_restore::SharedVolume>();
    all.visit::<crate::stack_update::AutoUpdate>();
    all.visit::<crate::stack_update::AppUpdates>();
    all.visit::<crate::stack_update::AvailableUpdate>();
    all.visit::<crate::stack_update::UpdatePlan>();
    all.visit::<crate::storage::Storage>();
    all.visit::<crate::trace::Trace>();
    all.visit::<crate::trash::TrashListing>();
    all.visit::<crate::vpn::VpnProfile>();
    all.visit::<crate::vpn::VpnStatus>();
    all.visit::<crate::why::Why>();
    all.by_name.values().fold(HEAD.to_owned(), |file, declaration| file + &declaration.text)
}

#[test]
fn the_dashboard_types_are_current() {
    let expected = declarations();
    if env::var_os("BRAMBLE_WRITE_REFERENCE").is_some() {
        fs::write(FILE, &expected).expect("api-types.d.ts is writable");
    }
    let is_current = fs::read_to_string(FILE).is_ok_and(|written| written == expected);
    assert!(is_current, "api-types.d.ts is out of date: run `cargo dashboard-types`");
}
