//! The server-rendered pages.

use bramble_api_types::{node::Node, service::Service};
use bramble_control::admin::PasswordStatus;

const HEAD: &str = r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Bramble</title>
<link rel="icon" href="/favicon.svg">
<link rel="stylesheet" href="/style.css">
<link rel="stylesheet" href="/pages/sign-in.css">
"#;
const BRAND: &str =
    r#"<p class="brand"><img src="/favicon.svg" alt="" width="32" height="32">Bramble</p>"#;

/// The data that the page displays.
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
    let (card, credentials) = match &view.password {
        Ok(PasswordStatus { has_password: true, is_imported, .. }) => {
            let hint = if *is_imported {
                "Use the password that you entered in Raspberry Pi Imager."
            } else {
                "Manage your cluster's applications, nodes and storage."
            };
            (
                SIGN_IN.replace("HINT", hint),
                format!("<details>\n{DOWNLOAD}{}</details>\n", commands(view)),
            )
        }
        Ok(PasswordStatus { is_first_visit: true, .. }) => (FIRST_VISIT.to_owned(), String::new()),
        Ok(_) => (format!("{SETUP_EXPIRED}{CONFIGURE}"), String::new()),
        Err(error) => (format!("{WAITING}{}", notice("Reason", error)), String::new()),
    };
    let reset = if credentials.is_empty() {
        String::new()
    } else {
        format!("<details>\n<summary>Forgot the password?</summary>\n{CONFIGURE}</details>\n")
    };
    format!(
        r#"{HEAD}<script type="module" src="/main.js"></script>
</head>
<body>
<main class="page welcome">
{BRAND}
{error}<div class="card"><div class="card-body">
{card}</div></div>
<div class="welcome-help">
<details>
<summary>Why did the browser show a warning?</summary>
<p>The cluster signs its own certificate. It must have this SHA-256 fingerprint:</p>
<pre class="fingerprint">{fingerprint}</pre>
<p>Compare the fingerprint in your browser's certificate viewer with the one on the node's console at boot, in its log or in MQTT.
If they differ, the connection may be intercepted: do not enter your password.</p>
<p>To end the warnings, sign in and open Settings &gt; Local HTTPS.</p>
</details>
{reset}{credentials}</div>
</main>
</body>
</html>
"#,
        error = error.unwrap_or_default(),
        fingerprint = escaped(view.fingerprint),
    )
}

/// Redirects a browser to `url`.
pub(super) fn handoff(url: &str) -> String {
    let url = escaped(url);
    format!(
        r#"{HEAD}<script type="module" src="/handoff.js"></script>
<noscript><meta http-equiv="refresh" content="0; url={url}"></noscript>
</head>
<body>
<main class="page welcome-tables">
{BRAND}
<p>The dashboard is at <a href="{url}">{url}</a>.</p>
</main>
</body>
</html>
"#
    )
}

/// Tables of nodes and services.
pub(super) fn tables(nodes: &[Node], services: &[Service]) -> String {
    let nodes = nodes.iter().map(|node| {
        let warnings = node.description.engine.labels.get(bramble_cluster::PROBLEMS_LABEL);
        let hostname = node.description.hostname.clone();
        [
            hostname,
            node.status.state.to_string(),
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
        r#"{HEAD}</head>
<body>
<main class="page welcome-tables">
{BRAND}
<h1>Cluster status</h1>
<p class="muted">The <a href="/">full dashboard</a> needs JavaScript.</p>
<h2>Nodes</h2>
{nodes}<h2>Services</h2>
{services}</main>
</body>
</html>
"#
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
<h1>Sign in</h1>
<p class="muted">HINT</p>
<input name="username" value="admin" autocomplete="username" hidden>
<div class="field">
<label for="password">Admin password</label>
<input id="password" name="password" type="password" required autocomplete="current-password" autofocus>
</div>
<p class="notice bad" role="alert" hidden></p>
<button class="button primary">Sign in</button>
</form>
"#;

const DOWNLOAD: &str = r#"<summary>Use the command line instead</summary>
<form method="post" action="/access">
<p>With client credentials, the <code>docker</code> command on your computer works with every node.
They grant full access to this cluster, so keep them private.</p>
<div class="field">
<label for="computer">A name for your computer</label>
<input id="computer" name="name" required maxlength="63" pattern="[A-Za-z0-9]([A-Za-z0-9_\-]*[A-Za-z0-9])?" autocapitalize="none" autocomplete="off" spellcheck="false" aria-describedby="computer-hint">
<p class="hint" id="computer-hint">Letters, digits and hyphens. Use one name per computer, so that you can revoke each separately.</p>
</div>
<div class="field">
<label for="computer-password">Admin password</label>
<input id="computer-password" name="password" type="password" required autocomplete="current-password">
</div>
<button class="button">Download credentials</button>
</form>
"#;

const FIRST_VISIT: &str = r#"<form id="first-visit" method="post" action="/password">
<h1>Welcome to Bramble</h1>
<p class="muted">Your cluster is running. Choose its admin password to get started.</p>
<input name="username" value="admin" autocomplete="username" hidden>
<div class="field">
<label for="password">Admin password</label>
<input id="password" name="password" type="password" required minlength="8" autocomplete="new-password" aria-describedby="password-hint" autofocus>
<p class="hint" id="password-hint">At least 8 characters. It gives full control of every node.</p>
</div>
<div class="field">
<label for="again">Confirm password</label>
<input id="again" name="again" type="password" required minlength="8" autocomplete="new-password">
</div>
<p class="notice bad" role="alert" hidden></p>
<button class="button primary">Set password and continue</button>
<p class="muted small">This form works only on the local network, for an hour after the cluster starts.</p>
</form>
"#;

const SETUP_EXPIRED: &str = r#"<h1>Set an admin password</h1>
<p class="muted">This cluster has no admin password. This page can set one only during
its first hour. If the cluster is still empty, switch all nodes off and on for another hour.</p>
"#;

const CONFIGURE: &str = r#"<p>Put a new password in <code>bramble.toml</code> on the SD card of any node, then reboot that node:</p>
<pre>[owner]
password = "at least 8 characters"</pre>
"#;

/// With JavaScript, the page reloads when the cluster responds.
const WAITING: &str = r#"<h1 id="waiting">Waiting for the cluster</h1>
<p class="muted">The cluster is not responding. This is normal just after its nodes start.</p>
"#;

/// The commands to run after the download.
fn commands(view: &View<'_>) -> String {
    let (host, port) = (escaped(view.host), view.port);
    let create = |directory: &str, slash: &str| {
        let file = |name: &str| format!("{directory}{slash}{name}.pem");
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
<p class="muted">You need only the Docker CLI, not Docker Desktop. To use this cluster without
<code>--context</code>: <code>docker context use bramble</code>.</p>
"#
    )
}

fn notice(title: &str, text: &str) -> String {
    let text = escaped(text);
    format!(
        "<div class=\"notice bad\" role=\"alert\">\n<p><strong>{title}:</strong> {text}</p>\n</div>\n"
    )
}

/// Escapes text for HTML.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            character => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_is_escaped() {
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
        assert_eq!(page.matches("<script").count(), 1, "only the dashboard's script");
    }
}
