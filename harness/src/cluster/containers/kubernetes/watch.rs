//! Lists and watches one collection of the Kubernetes API.
//!
//! A watch that breaks resumes at the last resource version, so changes come late but none is lost. Only if the API
//! server has forgotten that version is the collection listed again.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use deposed_core::OrchestratorError;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::super::tool::Tool;
use super::objects::{items, text, uid};

/// The bounds of the pause before another attempt. It grows, since the user may lack the permission for good.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(4));
/// The time that a new watch gets to fail, or to deliver what was missed.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// Objects by their uid.
pub(super) type Objects = BTreeMap<String, Value>;

/// Something that a watch has found out.
pub(super) enum Change<'a> {
    /// An object is new or has changed.
    Applied(&'a Value),
    Deleted(&'a Value),
    /// The watch of these objects, such as `pods`, has broken.
    Blind(&'a str),
    /// It works again, and has told what happened meanwhile.
    Watching(&'a str),
}

/// The objects of one kind that have some labels.
pub(super) struct Collection {
    kind: &'static str,
    plural: String,
    /// The path with its query.
    url: String,
}

impl Collection {
    pub(super) fn new(kind: &'static str, path: &str, selector: &str) -> Self {
        let escape = |byte: u8| match byte.is_ascii_alphanumeric() {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        let plural = path.rsplit('/').next().unwrap_or(path).into();
        Self {
            kind,
            plural,
            url: format!(
                "{path}?labelSelector={}",
                String::from_iter(selector.bytes().map(escape))
            ),
        }
    }

    /// Returns the objects, and the resource version from which to watch them.
    pub(super) async fn list(
        &self,
        kubectl: &Tool,
    ) -> Result<(Objects, String), OrchestratorError> {
        let list: Value = kubectl.json(&["get", "--raw", &self.url]).await?;
        let mut objects = Objects::new();
        for mut object in items(&list["items"]).iter().filter(|one| one.is_object()).cloned() {
            object["kind"] = self.kind.into();
            objects.insert(uid(&object).into(), object);
        }
        Ok((objects, version_of(&list)))
    }

    /// Passes each change to `see`, with all objects as they are after it.
    pub(super) async fn follow(
        &self,
        kubectl: &Tool,
        see: &(dyn Fn(Change<'_>, &Objects) + Sync),
    ) -> Infallible {
        let mut watcher = Watcher { collection: self, see, known: Objects::new(), is_blind: false };
        let mut resumption = None;
        let mut pause = RETRY_PAUSE.0;
        loop {
            // Before a resumption, this shows that the API server answers again.
            match self.list(kubectl).await {
                Ok((objects, latest)) => {
                    if resumption.is_none() {
                        watcher.replace(objects);
                    }
                    resumption = watcher.watch(kubectl, resumption.unwrap_or(latest)).await;
                }
                Err(error) => tracing::debug!("{error}"),
            }
            pause = if watcher.is_blind { RETRY_PAUSE.1.min(pause * 2) } else { RETRY_PAUSE.0 };
            watcher.set_blind(true);
            sleep(pause).await;
        }
    }
}

struct Watcher<'a> {
    collection: &'a Collection,
    see: &'a (dyn Fn(Change<'_>, &Objects) + Sync),
    known: Objects,
    is_blind: bool,
}

impl Watcher<'_> {
    fn replace(&mut self, objects: Objects) {
        let gone = self.known.values().filter(|old| !objects.contains_key(uid(old)));
        for mut old in gone.cloned() {
            // It was deleted, but nobody knows when.
            old["metadata"]["deletionTimestamp"] = "".into();
            (self.see)(Change::Deleted(&old), &objects);
        }
        objects.values().for_each(|object| (self.see)(Change::Applied(object), &objects));
        self.known = objects;
    }

    fn set_blind(&mut self, is_blind: bool) {
        if std::mem::replace(&mut self.is_blind, is_blind) != is_blind {
            let plural = &self.collection.plural;
            let change = if is_blind { Change::Blind(plural) } else { Change::Watching(plural) };
            (self.see)(change, &self.known);
        }
    }

    /// Watches from a version until the watch breaks. Returns the version at which to resume, if that is worth a try.
    async fn watch(&mut self, kubectl: &Tool, mut version: String) -> Option<String> {
        let url = &self.collection.url;
        let url = format!("{url}&watch=1&allowWatchBookmarks=1&resourceVersion={version}");
        let mut stream = kubectl.stream(&["get", "--raw", &url]).ok()?;
        let caught_up = Instant::now() + CATCH_UP_TIME;
        loop {
            let message = tokio::select! {
                biased;
                message = stream.next() => message,
                () = sleep_until(caught_up), if self.is_blind => {
                    self.set_blind(false);
                    continue;
                }
            };
            let Ok(message) = message else { return (!self.is_blind).then_some(version) };
            let object = &message["object"];
            match text(&message["type"]) {
                "ADDED" | "MODIFIED" => {
                    self.known.insert(uid(object).into(), object.clone());
                    (self.see)(Change::Applied(object), &self.known);
                }
                "DELETED" => {
                    self.known.remove(uid(object));
                    (self.see)(Change::Deleted(object), &self.known);
                }
                "BOOKMARK" => {}
                _ => return None,
            }
            version = version_of(object);
        }
    }
}

fn version_of(object: &Value) -> String {
    text(&object["metadata"]["resourceVersion"]).into()
}
