"""Installs one real entry, opens it by name, and checks its data after updates and a restore.

`tests/fleet/real_apps.rs` runs this on a lab's client computer, as `main.py APPLICATION`.
"""

import json
import sys

from applications import APPLICATIONS, Application
from client import bramble, run, start_avahi, when_available
from store import INDEX_URL, Store


def install(app: Application) -> dict[str, str]:
    """Returns the generated passwords."""
    bramble("app", "source", "rm", "casaos", "bigbear")
    bramble("app", "source", "add", "copy", INDEX_URL)
    assert app.stack in bramble("app", "search", app.stack)
    installed = json.loads(bramble("app", "install", app.stack, "--yes", "--json", *app.install_options))
    assert installed["URL"].rstrip("/") == app.url, installed["URL"]
    app.set_up(installed["Passwords"])
    return installed["Passwords"]


def update(app: Application, store: Store) -> None:
    store.publish_update(app.update_renames_data)
    print(bramble("stack", "update", app.stack, "--yes", "--monitor", "5s"))


def check(app: Application, store: Store, *records: str) -> None:
    """The store's current image runs as its user, answers by name and has exactly these records."""
    app.open()
    found = when_available(app.read)
    assert sorted(found) == sorted(records), f"expected {records}, found {found}"
    running = app.execute(store.main, "stat -c %u /proc/1 && cat /etc/image-tag").split()
    assert running == [str(app.uid), store.tags[store.main]], running
    print(f"{app.url} runs {running[1]} as user {app.uid} and has {found}")


def exercise(app: Application, store: Store) -> None:
    passwords = install(app)
    check(app, store)
    app.write("before the update")
    check(app, store, "before the update")

    update(app, store)
    app.open()
    app.write("before the backup")
    saved = ("before the update", "before the backup")
    check(app, store, *saved)

    bramble("stack", "backup", app.stack, "--to", "board1/backups:")
    app.write("after the backup")
    check(app, store, *saved, "after the backup")
    bramble("stack", "restore", app.stack, "--overwrite")
    check(app, store, *saved)

    # The restored stack still belongs to its entry, and its data is still writable.
    update(app, store)
    app.open()
    app.write("after the restore")
    check(app, store, *saved, "after the restore")
    for name, password in passwords.items():
        assert bramble("app", "passwords", app.stack, name) == password, name


def main() -> None:
    app = APPLICATIONS[sys.argv[1]]
    start_avahi()
    store = Store(app.entry)
    store.serve()
    try:
        exercise(app, store)
    except Exception:
        for service in run("docker", "service", "ls", "--quiet").split():
            print(run("sh", "-c", "docker service ps --no-trunc $0; docker service logs --tail 30 $0 2>&1", service))
        raise


if __name__ == "__main__":
    main()
