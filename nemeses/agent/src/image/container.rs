//! Entering an unpacked image, and starting a program in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, pivot_root, setgid, setgroups, setuid};
use serde::{Deserialize, Serialize};

use super::account::Account;
use crate::sys::{procfs, rooted};
use crate::{AgentError, Result, StateDir};

/// The search path of an image that sets none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The variables, or their prefixes up to `_`, that describe the login on the node. The image does
/// not inherit them.
const LOGIN_VARIABLES: &str = "PATH HOME USER LOGNAME SHELL SHLVL PWD OLDPWD MAIL TERM TMPDIR LANG \
                               LANGUAGE LC_ SSH_ SUDO_ XDG_ DBUS_ MOTD_";

/// The prefix of a variable that holds `NAME=VALUE`, for a name that a shell cannot export.
const PACKED_VARIABLE: &str = "DEPOSED_VARIABLE_";

/// The node's files that the image gets a copy of, so that it resolves names in the same way.
const NAME_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// The configuration of an image, and the services of one node that run in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// The image's `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// The image's `CMD`: the default arguments of the entry point.
    pub command: Vec<String>,
    /// The image's `ENV`, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// The image's `USER`, as `USER[:GROUP]`. Empty means root.
    pub user: String,
    /// The image's `WORKDIR`, or empty.
    pub workdir: String,
    /// The image's `VOLUME`s.
    pub volumes: Vec<String>,
    /// The services. A command that belongs to none, such as a status query, sees the mounts of all and
    /// runs as the user of the first.
    pub services: Vec<ContainerService>,
}

/// A service that runs in a [`Container`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerService {
    /// The value of `DEPOSED_SERVICE` in the service's commands.
    pub marker: String,
    /// The replacement for [`Container::user`]: a user of the image, or else of the node.
    pub user: Option<String>,
    /// The data directory, which is the working directory unless the image has one.
    pub data: Option<PathBuf>,
    /// The names of the variables that the service sets.
    pub variables: Vec<String>,
    /// The node's files and directories that the service sees.
    pub mounts: Vec<Mount>,
}

/// A file or directory of the node that is visible in an image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mount {
    /// The path in the image. It comes first, so that parents sort before what they contain.
    pub target: PathBuf,
    /// The path on the node.
    pub source: PathBuf,
}

impl Container {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let bytes = fs::read(path).map_err(AgentError::at("read", path))?;
        serde_json::from_slice(&bytes).map_err(AgentError::at("read", path))
    }

    fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.env.iter().filter_map(|assignment| assignment.split_once('='))
    }

    /// Finds a program in the image's `PATH`, or as its entry point. Returns its path in the image.
    pub(super) fn find(&self, root: &Path, program: &str) -> Option<PathBuf> {
        let path = self.variables().filter(|(name, _)| *name == "PATH").last();
        let dirs = path.map_or(DEFAULT_PATH, |(_, path)| path).split(':');
        let main = self.entrypoint.first().or(self.command.first());
        let main = main.map(|main| Path::new("/").join(&self.workdir).join(main));
        let is_executable = |path: &PathBuf| {
            let real = rooted::resolve(root, path);
            real.and_then(|real| rooted::below(root, &real).metadata())
                .is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
        };
        dirs.map(|dir| Path::new("/").join(dir).join(program))
            .chain(main.filter(|main| main.ends_with(program)))
            .find(is_executable)
    }
}

/// The state of this process once the image is its root directory.
pub(super) struct Entered {
    container: Container,
    /// The service that is starting. Other commands have none.
    service: Option<ContainerService>,
    pub(super) account: Account,
}

impl Entered {
    /// Moves this process into the image at `root`. `user` replaces that of the service.
    pub(super) fn new(container: Container, root: &Path, user: Option<&str>) -> Result<Self> {
        let marker = std::env::var("DEPOSED_SERVICE").ok();
        let service = container.services.iter().find(|one| Some(&one.marker) == marker.as_ref());
        let visible = service.map_or(&container.services[..], std::slice::from_ref);
        let chosen = user.or(visible.first().and_then(|service| service.user.as_deref()));
        let mounts: BTreeSet<_> = visible.iter().flat_map(|service| &service.mounts).collect();

        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let find = |user| Account::find(user, &read("/etc/passwd"), &read("/etc/group"));
        let on_node = chosen.and_then(|user| find(user).ok());
        change_root(root, &mounts)?;
        let account = find(chosen.unwrap_or(&container.user)).or_else(|error| on_node.ok_or(error));
        let account = account.map_err(|reason| {
            AgentError::new("enter the image", format!("{reason}; set `user` to a number"))
        })?;
        Ok(Self { service: service.cloned(), container, account })
    }

    pub(super) fn entrypoint(&self, args: &[&str]) -> Result<ExitCode> {
        // Images log to /proc/1/fd/1, where process 1 is their entry point. Not all of /proc/1 is
        // replaced, since `pkill` would then take the node's init for the store. A kernel that
        // refuses this mount must not keep the other images from starting.
        let _ = bind("/proc/self/fd".as_ref(), "/proc/1/fd".as_ref());
        let Container { entrypoint, command, .. } = &self.container;
        let defaults = command.iter().filter(|_| args.is_empty());
        let words = entrypoint.iter().chain(defaults).map(String::as_str);
        match &Vec::from_iter(words.chain(args.iter().copied()))[..] {
            [program, args @ ..] => self.run(program, args),
            [] => Err(AgentError::new(
                "run the image",
                "it has no ENTRYPOINT or CMD; name the program, as in `exec deposed_image PROGRAM`",
            )),
        }
    }

    pub(super) fn run(&self, program: &str, args: &[&str]) -> Result<ExitCode> {
        let workdir = Some(Path::new(&self.container.workdir));
        let workdir = workdir.filter(|dir| !dir.as_os_str().is_empty());
        self.exec(program.as_ref(), args, workdir.unwrap_or(self.data()))
    }

    pub(super) fn program(&self, program: &str, args: &[&str]) -> Result<ExitCode> {
        let found = self.container.find("/".as_ref(), program);
        self.exec(found.as_deref().unwrap_or(program.as_ref()), args, self.data())
    }

    fn data(&self) -> &Path {
        self.service.as_ref().and_then(|service| service.data.as_deref()).unwrap_or("/".as_ref())
    }

    /// Returns the defaults of a container, overridden by the image's variables and then by those
    /// that the calling command has set.
    fn environment(&self) -> BTreeMap<OsString, OsString> {
        let host = procfs::kernel_setting("hostname");
        let defaults =
            [("PATH", DEFAULT_PATH), ("HOME", &*self.account.home), ("HOSTNAME", &*host)];
        let is_set = |name: &str| {
            let is_login =
                |login: &str| login == name || (login.ends_with('_') && name.starts_with(login));
            self.service.iter().flat_map(|service| &service.variables).any(|set| set == name)
                || !LOGIN_VARIABLES.split(' ').any(is_login)
        };
        let inherited = std::env::vars_os().filter(|(name, _)| is_set(&name.to_string_lossy()));
        let inherited = inherited.map(|(name, value)| {
            let is_packed = name.to_string_lossy().starts_with(PACKED_VARIABLE);
            match value.to_str().and_then(|text| text.split_once('=')).filter(|_| is_packed) {
                Some((name, value)) => (name.into(), value.into()),
                None => (name, value),
            }
        });
        let own = defaults.into_iter().chain(self.container.variables());
        own.map(|(name, value)| (name.into(), value.into())).chain(inherited).collect()
    }

    /// Replaces this process. Returns the exit status that a shell would have if that fails.
    fn exec(&self, program: &Path, args: &[&str], dir: &Path) -> Result<ExitCode> {
        fs::create_dir_all(dir)
            .and_then(|()| std::env::set_current_dir(dir))
            .map_err(AgentError::at("enter the working directory", dir))?;
        let Account { uid, gid, groups, .. } = &self.account;
        setgroups(&Vec::from_iter(groups.iter().copied().map(Gid::from_raw)))
            .and_then(|()| setgid(Gid::from_raw(*gid)))
            .and_then(|()| setuid(Uid::from_raw(*uid)))
            .map_err(|errno| AgentError::new(format!("become user {uid}:{gid}"), errno))?;
        let error = Command::new(program).args(args).env_clear().envs(self.environment()).exec();
        let _ = writeln!(io::stderr(), "deposed: run {} in the image: {error}", program.display());
        Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }.into())
    }
}

/// Makes `root` the root directory of a new mount namespace, and lets go of the node's other mounts.
///
/// With `chroot` instead, the namespace would keep every disk of the node mounted, and `/proc`
/// would show the paths of open files with the prefix `root`.
fn change_root(root: &Path, mounts: &BTreeSet<&Mount>) -> Result<()> {
    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none))
        .and_then(|()| mount(Some(root), root, none, MsFlags::MS_BIND, none))
        .map_err(AgentError::at("create a mount namespace for", root))?;
    for file in NAME_FILES.map(Path::new) {
        copy_in(root, file).map_err(AgentError::at("copy into the image", file))?;
    }
    // All their mount points are created before anything is mounted, so that no link of the image can
    // lead into one. The store opens the files of clock faults in the agent's directory.
    let state = StateDir::default();
    let others = ["/dev", "/sys", "/proc", crate::power_switch::PROGRAM].map(Path::new);
    let shared = [state.volatile()].into_iter().chain(others).filter(|path| path.exists());
    let shared = shared.map(|dir| Ok((dir, mount_point(root, dir, dir)?)));
    let shared: Vec<_> = shared.collect::<Result<_>>()?;
    for Mount { source, target } in mounts {
        bind(source, &mount_point(root, source, target)?)?;
    }
    shared.iter().try_for_each(|(dir, point)| bind(dir, point))?;
    nix::unistd::chdir(root)
        .and_then(|()| pivot_root(".", "."))
        .and_then(|()| umount2(".", MntFlags::MNT_DETACH))
        .and_then(|()| nix::unistd::chdir("/"))
        .map_err(AgentError::at("change the root directory to", root))
}

/// Returns where the image's `path` is on the node, after creating its parents.
fn place(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let real = rooted::resolve(root, path)?;
    let parent = real.parent().ok_or_else(|| io::Error::other("it is the image's root"))?;
    fs::create_dir_all(rooted::below(root, parent))?;
    Ok(rooted::below(root, &real))
}

/// Gives the image a file of the node, unless it has the same already.
fn copy_in(root: &Path, file: &Path) -> io::Result<()> {
    let Ok(contents) = fs::read(file) else { return Ok(()) };
    let copy = place(root, file)?;
    if fs::read(&copy).is_ok_and(|present| present == contents) {
        return Ok(());
    }
    fs::write(copy, contents)
}

/// Creates a file or directory in the image, as `source` is one, and returns its path on the node.
fn mount_point(root: &Path, source: &Path, target: &Path) -> Result<PathBuf> {
    let created = place(root, target).and_then(|point| {
        if source.metadata()?.is_dir() {
            fs::create_dir_all(&point)?;
        } else if !point.exists() {
            File::options().create(true).append(true).open(&point)?;
        }
        Ok(point)
    });
    let attempted = || format!("mount {} at {} in the image", source.display(), target.display());
    created.map_err(|error| AgentError::new(attempted(), error))
}

fn bind(source: &Path, point: &Path) -> Result<()> {
    let none = None::<&str>;
    mount(Some(source), point, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
        .map_err(AgentError::at("mount in the image", source))
}
