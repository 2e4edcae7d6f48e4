//! Builds of a store other than the installed one: `--store-version`, `--store-path` and images.

pub(super) mod cache;
pub(super) mod image;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use deposed_agent::store_build::{BUILDS_DIR, FindBuild, InstallBuild, checksum};
use deposed_core::{Remote, StoreBuild, SystemError, SystemSource};

use super::schema::{BuildsSection, SystemFile, is_identifier};
use super::source::LoadError;

/// Fetches a packaged version of the store from conda-forge, Maven or Debian, unless it is cached.
/// `version` may be a prefix such as `3.5`. Blocks, and needs the host's network.
///
/// `notice` is called with a description of each slow step as it begins.
///
/// # Errors
/// If the description has no `[builds]`, or [`LoadError::Unavailable`] if no source has the
/// version.
pub fn fetch_store(
    source: &SystemSource,
    version: &str,
    notice: &mut dyn FnMut(&str),
) -> Result<StoreBuild, LoadError> {
    let builds = builds_section(source)?;
    let unavailable = |reason: String| {
        LoadError::Unavailable(format!(
            "{} {version} is not available: {reason}\nChoose another version, or pass a build of your own with --store-path",
            builds.program
        ))
    };
    let jdk = builds.jdk.map(|jdk| jdk.to_string()).unwrap_or_default();
    if builds.jdk.is_some() && builds.maven.is_empty() {
        return Err(LoadError::Unavailable(format!(
            "{}: `builds.jdk` needs `builds.maven`; for other builds, list a JDK in `install.packages`",
            source.label
        )));
    }
    let mut name = format!("{}-{version}", builds.program);
    if builds.jdk.is_some() {
        name += &format!("-jdk{jdk}");
    }
    if !is_identifier(version) || !is_identifier(&name) {
        return Err(unavailable("expected a version such as 3.5 or 3.5.16".into()));
    }
    let node_dir = format!("{BUILDS_DIR}/{name}");
    let conda = builds.conda.as_deref().unwrap_or_default();
    let maven = builds.maven.join(" ");
    let mut arguments = vec![&*node_dir, version, &builds.program, conda, &maven, &jdk];
    arguments.extend(builds.debian.iter().map(String::as_str));
    let output = run_fetch(&arguments, notice).map_err(unavailable)?;
    let [dir, version, origin] = output.lines().collect::<Vec<_>>()[..] else {
        return Err(unavailable(format!("its entry in the cache is damaged: {output}")));
    };
    cache::touch(dir.as_ref(), cache::BUILD_STAMP);
    let build = inspect(Path::new(dir), &builds.program, |_| node_dir)?;
    Ok(StoreBuild { version: Some(version.into()), origin: origin.into(), ..build })
}

/// Fetches a package from conda-forge into the same cache as [`fetch_store`], and returns its directory.
///
/// # Errors
/// [`LoadError::Unavailable`] if micromamba is missing, or cannot get this version.
pub fn fetch_conda_package(
    name: &str,
    version: &str,
    notice: &mut dyn FnMut(&str),
) -> Result<PathBuf, LoadError> {
    let node_dir = format!("{BUILDS_DIR}/{name}-{version}");
    let output =
        run_fetch(&[&node_dir, version, name, name, "", ""], notice).map_err(|reason| {
            LoadError::Unavailable(format!("{name} {version} is not available: {reason}"))
        })?;
    let dir = PathBuf::from(output.lines().next().unwrap_or_default());
    cache::touch(&dir, cache::BUILD_STAMP);
    Ok(dir)
}

/// Returns the version that `[builds]` names for a run that selects no build.
pub fn default_version(source: &SystemSource) -> Option<String> {
    builds_section(source).ok()?.version
}

/// Describes the user's own build of the store in `dir`. Blocks while it computes the checksum.
///
/// # Errors
/// If the description has no `[builds]`, or `dir` cannot be read or lacks the store's program.
pub fn local_store(source: &SystemSource, dir: &Path) -> Result<StoreBuild, LoadError> {
    let program = builds_section(source)?.program;
    let dir = dir.canonicalize().map_err(LoadError::unreadable(dir))?;
    inspect(&dir, &program, |sha256| format!("{BUILDS_DIR}/{sha256:.16}"))
}

/// Copies a build to a node, unless an identical one is there already. It stays there for later runs.
pub(super) async fn deploy(build: &StoreBuild, remote: &dyn Remote) -> Result<(), SystemError> {
    let wanted = || FindBuild { dir: build.node_dir.clone().into(), sha256: build.sha256.clone() };
    if remote.ask(wanted()).await? {
        return Ok(());
    }
    let failed = |reason: &str| {
        SystemError::refused(remote, format!("copy {}: {reason}", build.dir.display()))
    };
    let tar = tokio::process::Command::new("tar")
        .args(["-cf", "-", "."])
        .current_dir(&build.dir)
        .output();
    let packed = tar.await.map_err(|error| failed(&error.to_string()))?;
    if !packed.status.success() {
        return Err(failed(&String::from_utf8_lossy(&packed.stderr)));
    }
    // Nodes may share a machine.
    let archive = format!("{}-{}.tar", build.node_dir, remote.node().addr);
    remote.upload(&packed.stdout, &archive, 0o600).await?;
    Ok(remote.ask(InstallBuild { build: wanted(), archive: archive.into() }).await?)
}

/// Puts a build where the nodes of labs on this machine find it, since they see its `/opt`. So all labs
/// share one copy. This must precede the lab's start. If it fails, each node gets a copy of its own.
pub fn share_with_labs(build: &StoreBuild) {
    let place =
        if build.image.is_some() { image::layers_dir(build) } else { build.node_dir.clone() };
    let _ = cache::add_copy(&build.dir, place.as_ref());
}

fn builds_section(source: &SystemSource) -> Result<BuildsSection, LoadError> {
    SystemFile::parse(source)?.builds.ok_or_else(|| {
        LoadError::Unavailable(format!(
            "{}: --store-version, --store-path and --upgrade-to need a [builds] table that names the `program`",
            source.label
        ))
    })
}

/// Locates `program` in a build and computes the checksum, from which `node_dir` may be derived.
/// Without the program, a run would silently test the installed version.
fn inspect(
    dir: &Path,
    program: &str,
    node_dir: impl FnOnce(&str) -> String,
) -> Result<StoreBuild, LoadError> {
    let origin = dir.display().to_string();
    let unreadable = |reason| LoadError::Unreadable { path: dir.to_owned(), reason };
    // A link that leaves the directory would dangle on the nodes.
    let find = "cd \"$1\" && find . -path ./etc -prune -o -name \"$2\" -xtype f -executable -print";
    let found = shell(find, &[&origin, program]).map_err(unreadable)?;
    let inside =
        |path: &&str| dir.join(path).canonicalize().is_ok_and(|real| real.starts_with(dir));
    let Some(path) = found.lines().filter(inside).min_by_key(|path| (path.len(), *path)) else {
        return Err(LoadError::Unavailable(format!("{origin} contains no executable `{program}`")));
    };
    let sha256 = checksum(dir).map_err(|error| unreadable(error.to_string()))?;
    let node_dir = node_dir(&sha256);
    let node_bin = format!("{node_dir}{}", &path[1..path.rfind('/').unwrap_or(1)]);
    Ok(StoreBuild {
        version: None,
        origin,
        image: None,
        sha256,
        dir: dir.to_owned(),
        node_dir,
        node_bin,
    })
}

/// Runs `fetch.sh` like [`shell`], and passes its lines of progress on as they appear.
fn run_fetch(arguments: &[&str], notice: &mut dyn FnMut(&str)) -> Result<String, String> {
    let failed = |error| format!("run sh: {error}");
    let mut child = std::process::Command::new("sh")
        .args(["-c", include_str!("fetch.sh"), "sh"])
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
    let mut lines = Vec::new();
    // The script writes only a few lines to standard error, so that pipe cannot fill meanwhile.
    for line in stdout.lines().map_while(Result::ok) {
        match line.strip_prefix("progress: ") {
            Some(step) => notice(step),
            None => lines.push(line),
        }
    }
    let output = child.wait_with_output().map_err(failed)?;
    let errors = || String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
    if output.status.success() { Ok(lines.join("\n")) } else { Err(errors()) }
}

/// Runs a script on the controller. Returns its standard output, or its standard error if it fails.
fn shell(script: &str, arguments: &[&str]) -> Result<String, String> {
    let output =
        std::process::Command::new("sh").args(["-c", script, "sh"]).args(arguments).output();
    let output = output.map_err(|error| format!("run sh: {error}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
