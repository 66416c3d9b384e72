//! The server-rendered pages.

use bramble_api_types::{node::Node, service::Service};
use bramble_control::admin::PasswordStatus;

const HEAD: &str = r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Bramble</title>
<link rel="stylesheet" href="/style.css">
<script type="module" src="/main.js"></script>
</head>
<body>
<main class="page">
"#;

/// What the page shows.
pub(super) struct View<'a> {
    /// The name or address that the visitor used.
    pub(super) host: &'a str,
    /// The port of the remote API.
    pub(super) port: u16,
    /// The fingerprint of the dashboard's certificate.
    pub(super) fingerprint: &'a str,
    /// The error of the submitted form.
    pub(super) error: Option<String>,
    /// Whether a password is set, or why that is unknown.
    pub(super) password: Result<PasswordStatus, String>,
}

/// The whole page.
pub(super) fn page(view: &View<'_>) -> String {
    let error = view.error.as_deref().map(|error| notice("The request failed", error));
    let can_sign_in = view.password.as_ref().is_ok_and(|it| it.has_password);
    let form = match &view.password {
        Ok(PasswordStatus { has_password: true, .. }) => DOWNLOAD.to_owned() + &commands(view),
        Ok(PasswordStatus { is_first_visit: true, .. }) => CHOOSE.to_owned(),
        Ok(_) => LATE.to_owned(),
        Err(error) => notice("The cluster is not responding", error),
    };
    format!(
        r#"{HEAD}{error}{sign_in}<h1>Use this cluster from your computer</h1>
<p class="quiet">With client credentials, the <code>docker</code> command on your computer works with every node.</p>
{form}
<h2>Why does the browser show a warning?</h2>
<p>This node's certificate is self-signed. It must have this SHA-256 fingerprint:</p>
<pre class="fingerprint">{fingerprint}</pre>
<p>Compare it with the fingerprint on the node's console at boot, in its log or in MQTT.
If they differ, the connection may be intercepted: do not enter your password.</p>
</main>
</body>
</html>
"#,
        error = error.unwrap_or_default(),
        sign_in = if can_sign_in { SIGN_IN } else { "" },
        fingerprint = escaped(view.fingerprint),
    )
}

/// Tables of nodes and services.
pub(super) fn tables(nodes: &[Node], services: &[Service]) -> String {
    let nodes = nodes.iter().map(|node| {
        let warnings = node.description.engine.labels.get(bramble_cluster::PROBLEMS_LABEL);
        let hostname = node.description.hostname.clone();
        [
            hostname,
            node.status.state.clone(),
            node.spec.role.clone(),
            warnings.cloned().unwrap_or_default(),
        ]
    });
    let nodes = table(["Node", "State", "Role", "Problems"], nodes);
    let services = services.iter().map(|service| {
        let counts =
            service.service_status.iter().flat_map(|it| [it.running_tasks, it.desired_tasks]);
        let mut counts = counts.map(|count| count.to_string());
        let update = service.update_status.as_ref().map(|update| update.message.clone());
        [Some(service.spec.name.clone()), counts.next(), counts.next(), update]
            .map(Option::unwrap_or_default)
    });
    let services = table(["Service", "Running", "Wanted", "Update"], services);
    format!(
        "{HEAD}<h1>Bramble</h1>\n<h2>Boards</h2>\n{nodes}<h2>Services</h2>\n{services}</main>\n</body>\n</html>\n"
    )
}

fn table(titles: [&str; 4], rows: impl Iterator<Item = [String; 4]>) -> String {
    let row =
        |cells: [String; 4]| format!("<tr><td>{}\n", cells.map(|it| escaped(&it)).join("<td>"));
    let mut rows: Vec<String> = rows.map(row).collect();
    rows.sort();
    format!("<table>\n<tr><th>{}\n{}</table>\n", titles.join("<th>"), rows.concat())
}

/// With JavaScript, the dashboard takes this form over.
const SIGN_IN: &str = r#"<form id="sign-in" method="post" action="/look">
<h1>Sign in to your cluster</h1>
<label>Admin password
<input name="password" type="password" required autocomplete="current-password">
</label>
<button>Open the dashboard</button>
<p class="error" role="alert"></p>
</form>
"#;

const DOWNLOAD: &str = r#"<form method="post" action="/access">
<label>A name for your computer
<small>Letters, digits and hyphens. Use one name per computer, so that you can revoke each separately.</small>
<input name="name" required maxlength="63" pattern="[A-Za-z0-9]([A-Za-z0-9_\-]*[A-Za-z0-9])?" autocapitalize="none" autocomplete="off" spellcheck="false">
</label>
<label>Admin password
<input name="password" type="password" required autocomplete="current-password">
</label>
<button>Download credentials</button>
</form>
<p class="quiet">The file grants full access to this cluster. Keep it private.</p>
"#;

const CHOOSE: &str = r#"<div class="notice">
<p>This cluster has no admin password yet. Set one now: this form works only during the cluster's first hour.</p>
</div>
<form method="post" action="/password">
<label>Admin password
<small>At least 8 characters. You need it to sign in and to download client credentials.</small>
<input name="password" type="password" required minlength="8" autocomplete="new-password">
</label>
<label>Confirm password
<input name="again" type="password" required minlength="8" autocomplete="new-password">
</label>
<button>Set password</button>
</form>
"#;

const LATE: &str = r#"<div class="notice">
<p>This cluster has no admin password. This page can set one only during
the cluster's first hour.</p>
<p>Add one to <code>bramble.toml</code> on the SD card of any node, then reboot that node:</p>
<pre>[owner]
password = "at least 8 characters"</pre>
</div>
"#;

/// The commands to run after the download.
fn commands(view: &View<'_>) -> String {
    let (host, port) = (escaped(view.host), view.port);
    let create = |folder: &str, slash: &str| {
        let file = |name: &str| format!("{folder}{slash}{name}.pem");
        format!(
            "docker context create bramble --docker \"host=tcp://{host}:{port},ca={},cert={},key={}\"",
            file("ca"),
            file("cert"),
            file("key")
        )
    };
    let unix = create("$HOME/.bramble", "/");
    let windows = create(r"$HOME\.bramble", r"\");
    format!(
        r#"<h2>Then, on your computer</h2>
<h3>macOS and Linux, in a terminal</h3>
<pre>mkdir -p ~/.bramble &amp;&amp; tar -xf ~/Downloads/bramble-access.tar -C ~/.bramble
{unix}
docker --context bramble node ls</pre>
<h3>Windows, in PowerShell</h3>
<pre>mkdir -Force $HOME\.bramble; tar -xf $HOME\Downloads\bramble-access.tar -C $HOME\.bramble
{windows}
docker --context bramble node ls</pre>
<p class="quiet">You need only the Docker CLI, not Docker Desktop. To use this cluster without
<code>--context</code>: <code>docker context use bramble</code>.
To build images, set <code>DOCKER_BUILDKIT=0</code>.</p>
"#
    )
}

fn notice(title: &str, text: &str) -> String {
    let text = escaped(text);
    format!(
        "<div class=\"notice\" role=\"alert\">\n<p><strong>{title}:</strong> {text}</p>\n</div>\n"
    )
}

/// Escapes text for HTML.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            letter => escaped.push(letter),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_wrote_is_text_and_nothing_else() {
        let view = View {
            host: "bramble.local",
            port: 2_376,
            fingerprint: "AB:CD",
            error: Some("<script>'x'</script>".to_owned()),
            password: Err("a & b".to_owned()),
        };
        let page = page(&view);
        assert!(
            page.contains("&lt;script&gt;&#39;x&#39;&lt;/script&gt;") && page.contains("a &amp; b")
        );
        assert_eq!(page.matches("<script").count(), 1, "our own");
    }
}
