//! Copying an image into the controller's cache.
//!
//! skopeo finds the user's logins, certificates and mirrors by itself, so deposed never sees a
//! credential. A cache entry is named by the digest and appears only when it is complete.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use deposed_core::StoreBuild;
use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use super::manifest::Image;
use super::{ImageReference, is_sha256};
use crate::system::LoadError;
use crate::system::store_build::cache::{IMAGE_STAMP, touch, user_cache};

/// The location of images on nodes.
const IMAGES_DIR: &str = "/opt/deposed/images";
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The first bytes of other compressed files, and the programs that read them.
const DECOMPRESSORS: [(&[u8], &str); 3] =
    [(b"\x1f\x8b", "gzip"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];

/// Copies an image into the cache unless it is there, and announces a copy through `notice`. Blocks,
/// and needs skopeo and the host's network.
///
/// `digest` is the [`StoreBuild::sha256`] of an earlier pull. That very image is then returned,
/// whatever the tag names by now.
///
/// # Errors
/// [`LoadError::Unavailable`] if the image cannot be copied, or is not for `linux/amd64`.
pub fn pull_image(
    reference: &ImageReference,
    digest: Option<&str>,
    notice: &mut dyn FnMut(&str),
) -> Result<StoreBuild, LoadError> {
    let (dir, sha256) = cached(reference, digest, notice).map_err(|reason| {
        let advice = advice(&reason);
        LoadError::Unavailable(format!("cannot pull the image {reference}: {reason}{advice}"))
    })?;
    touch(&dir, IMAGE_STAMP);
    let version = match reference {
        ImageReference::Registry { tag: Some(tag), .. } if tag != "latest" => tag.clone(),
        _ => format!("sha256:{sha256:.12}"),
    };
    let node_dir = format!("{IMAGES_DIR}/{sha256:.16}");
    Ok(StoreBuild {
        version: Some(version),
        origin: "image".into(),
        image: Some(reference.to_string()),
        sha256,
        dir,
        node_bin: format!("{node_dir}/bin"),
        node_dir,
    })
}

/// Returns the image's directory in the cache, and its digest.
fn cached(
    reference: &ImageReference,
    pinned: Option<&str>,
    notice: &mut dyn FnMut(&str),
) -> Result<(PathBuf, String), String> {
    let cache = cache_directory().map_err(|error| format!("create the cache: {error}"))?;
    let known = match reference {
        ImageReference::Registry { digest: Some(digest), .. } => Some(digest.as_str()),
        _ => pinned,
    };
    if let Some(digest) = known {
        if !is_sha256(digest) {
            return Err(format!("the plan's digest {digest:?} is not a SHA-256"));
        }
        if cache.join(digest).is_dir() {
            return Ok((cache.join(digest), digest.into()));
        }
    }
    let plain = decompress_archive(reference, &cache)
        .map_err(|error| format!("decompress it in {}: {error}", cache.display()))?;
    let (source, digest) = locate(plain.as_ref().map_or(reference, |(plain, _)| plain), known)?;
    let dir = cache.join(&digest);
    let failed = |error: io::Error| format!("write to {}: {error}", cache.display());
    // Parallel runs wait for one copy.
    let lock = File::create(dir.with_extension(IMAGE_STAMP)).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if !dir.is_dir() {
        notice(&format!("pulling {reference}"));
        let part = dir.with_extension("part");
        let _ = fs::remove_dir_all(&part);
        let copied = copy(reference, &source, &part);
        let copied = copied.and_then(|()| fs::rename(&part, &dir).map_err(failed));
        copied.inspect_err(|_| drop(fs::remove_dir_all(&part)))?;
    }
    Ok((dir, digest))
}

/// Only its owner can read the cache, since an image may be private.
fn cache_directory() -> io::Result<PathBuf> {
    let root = user_cache().ok_or_else(|| io::Error::other("set HOME or XDG_CACHE_HOME"))?;
    let cache = root.join("images");
    DirBuilder::new().recursive(true).mode(0o700).create(&cache).map(|()| cache)
}

/// Decompresses an archive into a temporary file in `dir`, since skopeo 1.9 cannot. Returns the name
/// of the image there and the file, or `None` if `reference` names no compressed file.
fn decompress_archive(
    reference: &ImageReference,
    dir: &Path,
) -> io::Result<Option<(ImageReference, NamedTempFile)>> {
    let ImageReference::File { format, path } = reference else { return Ok(None) };
    let text = path.to_string_lossy();
    let (archive, name) = text.split_at(format.and(text.find(':')).unwrap_or(text.len()));
    if !Path::new(archive).is_file() {
        return Ok(None);
    }
    let mut compressed = BufReader::new(File::open(archive)?);
    let head = compressed.fill_buf()?;
    let plain = NamedTempFile::new_in(dir)?;
    if let Some((_, program)) = DECOMPRESSORS.iter().find(|(magic, _)| head.starts_with(magic)) {
        let mut command = Command::new(program);
        let output =
            command.arg("-dc").stdin(File::open(archive)?).stdout(plain.reopen()?).output();
        let output = output.map_err(|error| io::Error::other(format!("run {program}: {error}")))?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()));
        }
    } else if head.starts_with(&ZSTD_MAGIC) {
        zstd::stream::copy_decode(compressed, plain.as_file())?;
    } else {
        return Ok(None);
    }
    let path = format!("{}{name}", plain.path().display()).into();
    Ok(Some((ImageReference::File { format: *format, path }, plain)))
}

/// Returns skopeo's name for the image and its digest, which must be `known` if that is given.
fn locate(reference: &ImageReference, known: Option<&str>) -> Result<(String, String), String> {
    let inspect = |source: &str| {
        let verify = reference.is_loopback().then_some("--tls-verify=false");
        let manifest = skopeo(["inspect", "--raw"].into_iter().chain(verify).chain([source]))?;
        Ok(Sha256::digest(manifest).iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    };
    match reference {
        ImageReference::Registry { repository, tag, .. } => {
            let tagged = format!("docker://{repository}:{}", tag.as_deref().unwrap_or("latest"));
            let digest = known.map_or_else(|| inspect(&tagged), |digest| Ok(digest.into()))?;
            // By digest, so that skopeo verifies it and a tag that moves meanwhile changes nothing.
            Ok((format!("docker://{repository}@sha256:{digest}"), digest))
        }
        ImageReference::File { format, path } => {
            let open = |format: &str| {
                let source = format!("{format}:{}", path.display());
                inspect(&source).map(|digest| (source, digest))
            };
            let (source, digest) = match format {
                Some(format) => open(format),
                None if path.metadata().map_err(|error| error.to_string())?.is_dir() => open("oci"),
                None => open("docker-archive").or_else(|docker: String| {
                    open("oci-archive").map_err(|oci| {
                        format!("as a Docker archive: {docker}\nas an OCI archive: {oci}")
                    })
                }),
            }?;
            match known.filter(|known| *known != digest) {
                None => Ok((source, digest)),
                Some(known) => Err(format!(
                    "it is now sha256:{digest}, but the plan has sha256:{known}; pass \
                     --store-image to test the new one"
                )),
            }
        }
    }
}

/// Copies an image into `dir`, and makes it ready for the nodes.
fn copy(reference: &ImageReference, source: &str, dir: &Path) -> Result<(), String> {
    let target = format!("dir:{}", dir.display());
    let verify = reference.is_loopback().then_some("--src-tls-verify=false");
    let options = ["copy", "--quiet", "--retry-times=2"].into_iter().chain(verify);
    skopeo(options.chain([source, &target]))?;
    let image =
        Image::read(dir).map_err(|error| format!("it is not a container image: {error}"))?;
    if image.platform != "linux/amd64" {
        return Err(format!("it is built for {}, not for linux/amd64", image.platform));
    }
    for layer in &image.layers {
        decompress_zstd(&dir.join(&layer.blob), &dir.join(&layer.tar))
            .map_err(|error| format!("layer sha256:{}: {error}", layer.blob))?;
    }
    Ok(())
}

/// Writes `tar` if `blob` is compressed with zstd, for which the agent has no decoder.
fn decompress_zstd(blob: &Path, tar: &Path) -> io::Result<()> {
    let mut blob = BufReader::new(File::open(blob)?);
    if tar.exists() || !blob.fill_buf()?.starts_with(&ZSTD_MAGIC) {
        return Ok(());
    }
    zstd::stream::copy_decode(blob, File::create(tar)?)
}

/// Runs skopeo. Returns its standard output, or its last message.
fn skopeo<'a>(arguments: impl Iterator<Item = &'a str>) -> Result<Vec<u8>, String> {
    let output = Command::new("skopeo").args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("run skopeo: {error}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let log = String::from_utf8_lossy(&output.stderr);
    let last = log.lines().last().unwrap_or("skopeo failed");
    let message = last.split_once(" msg=\"").and_then(|(_, quoted)| quoted.strip_suffix('"'));
    let message = message.map_or(last.to_owned(), |message| message.replace("\\\"", "\""));
    // `skopeo inspect` begins every error like this, although the name is fine.
    let named = message.strip_prefix("Error parsing image name \"");
    Err(named.and_then(|rest| rest.split_once("\": ")).map_or(&*message, |(_, cause)| cause).into())
}

/// Suggests what to do about an error of skopeo.
fn advice(reason: &str) -> &'static str {
    let says = |phrases: &[&str]| phrases.iter().any(|phrase| reason.contains(phrase));
    if says(&["unauthorized", "authentication required", "is denied", "invalid username"]) {
        "\nCheck the name, and log in with `skopeo login REGISTRY`, or name a file of logins in \
         REGISTRY_AUTH_FILE"
    } else if says(&["manifest unknown", "name unknown"]) {
        "\nCheck the name and the tag: `skopeo list-tags docker://NAME`"
    } else if says(&["x509", "HTTP response to HTTPS"]) {
        "\nPut the registry's certificate in /etc/containers/certs.d/REGISTRY/ca.crt, or declare it \
         insecure in /etc/containers/registries.conf"
    } else if says(&["pinging container registry"]) {
        "\nIf this machine cannot reach the registry, pass an archive from `docker save` instead"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_archives_are_decompressed_and_keep_the_name_of_their_image() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name| dir.path().join(name);
        fs::write(file("a.tar"), "layers").unwrap();
        fs::write(file("a.tar.zst"), zstd::encode_all(&b"layers"[..], 1).unwrap()).unwrap();
        assert!(Command::new("gzip").arg("-k").arg(file("a.tar")).status().unwrap().success());
        let decompress = |text| {
            let reference = ImageReference::parse(text, dir.path()).unwrap();
            decompress_archive(&reference, dir.path()).unwrap()
        };
        assert!(decompress("a.tar").is_none());
        for (text, name) in [("a.tar.zst", ""), ("docker-archive:a.tar.gz:store:1", ":store:1")] {
            let (reference, plain) = decompress(text).unwrap();
            assert_eq!(fs::read(&plain).unwrap(), b"layers");
            assert!(reference.to_string().ends_with(&format!("{}{name}", plain.path().display())));
        }
    }
}
