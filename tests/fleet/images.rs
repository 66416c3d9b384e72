//! Images of Debian's databases, and of an application that uses them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::BufWriter,
    path::{Path, PathBuf},
    process::Command,
};

use bramble_images::{FileContent, ImageBuilder};

const USERS: &str =
    "root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\nmysql:x:71:71::/:/bin/sh\n";
const GROUPS: &str = "root:x:0:\npostgres:x:70:\nmysql:x:71:\n";

/// Writes an image to `NAME.tar` in a directory.
pub(crate) fn write(image: &ImageBuilder, name: &str, directory: &Path) -> PathBuf {
    let archive = directory.join(format!("{name}.tar"));
    let file = BufWriter::new(File::create(&archive).unwrap());
    image.write_archive(&name.parse().unwrap(), file).unwrap();
    archive
}

/// PostgreSQL with trust authentication and its data in `/var/lib/postgresql/data`.
pub(crate) fn postgres() -> ImageBuilder {
    let (home, root) = (postgres_home(), Path::new("/"));
    let programs = ["postgres", "initdb", "psql", "pg_dump", "pg_dumpall", "pg_isready"];
    let mut files = Vec::from(programs.map(|name| home.join("bin").join(name)));
    files.extend(["plpgsql.so", "dict_snowball.so"].map(|name| home.join("lib").join(name)));
    files.push("/usr/bin/flock".into());
    let share = Path::new("/usr/share/postgresql").join(home.file_name().unwrap());
    let image = add_programs(busybox(), root, &files);
    add_directory(image, root, &share)
        .file("/entrypoint", text(include_str!("images/postgres.sh")), 0o755)
        .directory("/usr/share/zoneinfo", 0o755)
        .directory("/var/run/postgresql", 0o1777)
        .directory("/var/lib/postgresql/data", 0o755)
        .env(&format!("BIN={}/bin", home.display()))
        .env("PGDATA=/var/lib/postgresql/data/pgdata")
        .expose("5432/tcp")
        .stop_signal("SIGINT")
        .command(["/entrypoint"])
}

/// MariaDB with its data in `/var/lib/mysql`. The database, user and password are all `app`.
pub(crate) fn mariadb() -> ImageBuilder {
    let server = mariadb_package("server-core");
    let programs = ["usr/sbin/mariadbd", "usr/bin/mariadb-install-db", "usr/bin/resolveip"];
    let image = add_programs(busybox(), &server, &programs);
    let image = add_programs(image, &mariadb_package("client"), &["usr/bin/mariadb-dump"]);
    add_directory(add_mariadb_client(image), &server, Path::new("usr/share/mysql"))
        .file("/entrypoint", text(include_str!("images/mariadb.sh")), 0o755)
        .directory("/run/mysqld", 0o1777)
        .directory("/var/lib/mysql", 0o755)
        .expose("3306/tcp")
        .command(["/entrypoint"])
}

/// The application in `images/app.sh`, with PostgreSQL's client.
pub(crate) fn app() -> ImageBuilder {
    add_programs(busybox(), Path::new("/"), &[postgres_home().join("bin/psql")])
        .file("/bin/app", text(include_str!("images/app.sh")), 0o755)
        .symlink("/www/cgi-bin/app", "/bin/app")
        .directory("/uploads", 0o755)
        .stop_signal("SIGKILL")
        .command(["app", "serve"])
}

/// A version of the application in `images/journal.sh`.
pub(crate) fn journal(version: usize, behaviour: &str) -> ImageBuilder {
    add_programs(
        busybox(),
        Path::new("/"),
        &[postgres_home().join("bin/psql"), "/usr/bin/sqlite3".into()],
    )
    .file("/bin/journal", text(include_str!("images/journal.sh")), 0o755)
    .symlink("/www/cgi-bin/journal", "/bin/journal")
    .symlink("/www/cgi-bin/index.cgi", "/bin/journal")
    .env(&format!("VERSION={version}"))
    .env(&format!("BEHAVIOUR={behaviour}"))
    .stop_signal("SIGKILL")
    .command(["journal"])
}

pub(crate) fn add_mariadb_client(image: ImageBuilder) -> ImageBuilder {
    let programs = ["usr/bin/mariadb", "usr/bin/my_print_defaults"];
    add_programs(image, &mariadb_package("client-core"), &programs)
}

fn busybox() -> ImageBuilder {
    let image = ImageBuilder::new()
        .file("/bin/busybox", FileContent::Copy("/bin/busybox".into()), 0o755)
        .file("/etc/passwd", text(USERS), 0o644)
        .file("/etc/group", text(GROUPS), 0o644)
        .directory("/tmp", 0o1777)
        .env(&format!("PATH=/usr/sbin:/usr/bin:/bin:{}/bin", postgres_home().display()));
    let applets = stdout(Command::new("/bin/busybox").arg("--list"));
    let applets = applets.lines().filter(|applet| *applet != "busybox");
    applets.fold(image, |image, applet| image.symlink(&format!("/bin/{applet}"), "busybox"))
}

/// Adds programs from below `root`, and the host's libraries that they need.
fn add_programs(image: ImageBuilder, root: &Path, programs: &[impl AsRef<Path>]) -> ImageBuilder {
    let programs: BTreeSet<_> = programs.iter().map(|program| root.join(program)).collect();
    let libraries = printed_files(Command::new("ldd").args(&programs));
    add_files(add_files(image, root, programs), Path::new("/"), libraries)
}

fn add_directory(image: ImageBuilder, root: &Path, directory: &Path) -> ImageBuilder {
    let mut find = Command::new("find");
    find.arg(root.join(directory)).args(["-not", "-path", "*/man/*"]);
    add_files(image, root, printed_files(&mut find))
}

fn add_files(image: ImageBuilder, root: &Path, files: BTreeSet<PathBuf>) -> ImageBuilder {
    files.into_iter().fold(image, |image, file| {
        let path = file.strip_prefix(root).unwrap().to_str().unwrap();
        image.file(path, FileContent::Copy(file.clone()), 0o755)
    })
}

fn printed_files(command: &mut Command) -> BTreeSet<PathBuf> {
    let output = stdout(command);
    let words = output.split_whitespace().map(PathBuf::from);
    words.filter(|path| path.is_absolute() && path.is_file()).collect()
}

fn stdout(command: &mut Command) -> String {
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

fn text(content: &str) -> FileContent {
    FileContent::Bytes(content.into())
}

fn postgres_home() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").expect("tests/run installs postgresql");
    let mut versions = versions.map(|entry| entry.unwrap().path());
    versions.find(|home| home.join("bin/postgres").exists()).expect("a server is installed")
}

fn mariadb_package(name: &str) -> PathBuf {
    let directory = std::env::var_os("BRAMBLE_MARIADB_PACKAGES").expect("use tests/run drill");
    Path::new(&directory).join(format!("mariadb-{name}"))
}
