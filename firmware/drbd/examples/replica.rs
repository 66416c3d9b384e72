//! Runs driver operations inside a disposable virtual machine, for `tests/run drbd`.
//!
//! Each argument is an operation: `replica format=64 attach promote mount`.

use std::{
    env,
    error::Error,
    fs::File,
    net::SocketAddr,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use bramble_drbd::{Content, Link, Replica};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const RECORD: &str = "/volume/record";

/// Aligned for direct I/O.
#[repr(align(4096))]
struct Block([u8; 4096]);

fn main() -> Result {
    let replica = Replica { directory: env::var("COPY")?.into(), minor: 7788 };
    for argument in env::args().skip(1) {
        let (operation, number) = argument.split_once('=').unwrap_or((&argument, "0"));
        run(&replica, operation, number.parse()?)?;
    }
    Ok(())
}

fn run(replica: &Replica, operation: &str, number: u64) -> Result {
    match operation {
        "probe" => bramble_drbd::probe()?,
        "active" => println!("{:?}", bramble_drbd::active()?),
        "shut-down" => bramble_drbd::shut_down()?,
        "format" => replica.create(number << 20, Content::FileSystem)?,
        "blank" => replica.create(number << 20, Content::Blank)?,
        "attach" => replica.attach()?,
        "connect" => replica.connect(&link(false)?)?,
        "follow" => replica.connect(&link(true)?)?,
        "disconnect" => replica.disconnect()?,
        "resume" => replica.resume_alone()?,
        "promote" => replica.promote(false)?,
        "accept-loss" => replica.promote(true)?,
        "mount" => replica.mount(Path::new("/volume"))?,
        "grow" => println!("{}", replica.grow(number << 20)?),
        "down" => replica.down()?,
        "reset" => replica.reset()?,
        "remove" => replica.remove()?,
        "status" => {
            let status = replica.status()?;
            println!("{status:?} in_sync: {}", status.as_ref().is_some_and(|it| it.is_in_sync()));
        }
        "overwrite" => overwrite(number)?,
        "append" => append(number)?,
        _ => return Err(format!("unknown operation {operation}").into()),
    }
    Ok(())
}

fn link(discard_local: bool) -> Result<Link> {
    let address = |name| -> Result<_> { Ok(SocketAddr::new(env::var(name)?.parse()?, 7788)) };
    let (local, peer) = (address("LOCAL")?, address("PEER")?);
    // The longer timeouts suit emulation on a loaded host.
    Ok(Link {
        local,
        peer,
        secret: env::var("SECRET")?,
        discard_local,
        can_verify: false,
        is_wireless: true,
    })
}

/// Overwrites one block in place, as a database does, and prints the number once it is durable.
fn overwrite(number: u64) -> Result {
    let flags = nix::libc::O_DIRECT | nix::libc::O_DSYNC;
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .custom_flags(flags)
        .open(RECORD)?;
    let mut block = Block([0; 4096]);
    block.0.copy_from_slice(format!("{:4096}", format!("{number}\n")).as_bytes());
    file.write_all_at(&block.0, 0)?;
    println!("{number}");
    Ok(())
}

/// Writes and syncs `count` blocks of a new file in the current directory.
fn append(count: u64) -> Result {
    let file = File::create(format!("log{}", std::process::id()))?;
    for index in 0..count {
        file.write_all_at(&[1; 4096], index * 4096)?;
        file.sync_all()?;
    }
    Ok(())
}
