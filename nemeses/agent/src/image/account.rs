//! The user of an image, looked up in its own `/etc/passwd` and `/etc/group`.

/// The credentials of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The supplementary groups.
    pub(super) groups: Vec<u32>,
    pub(super) home: String,
}

impl Account {
    /// Resolves `USER[:GROUP]`, each a name or a number, as the OCI image specification does for
    /// `User`. The other arguments are the contents of the two files.
    pub(super) fn find(spec: &str, passwd: &str, group: &str) -> Result<Self, String> {
        let (user, primary) = spec.split_once(':').map_or((spec, None), |(u, g)| (u, Some(g)));
        // Images without an /etc/passwd still mean something by this name.
        let user = if matches!(user, "" | "root") { "0" } else { user };
        let entry = entries(passwd).find(|(name, id, _)| *name == user || user.parse() == Ok(*id));
        let uid = entry.as_ref().map(|(_, id, _)| *id).or(user.parse().ok());
        let uid = uid.ok_or_else(|| format!("there is no user `{user}`"))?;
        let field = |index: usize| entry.as_ref().and_then(|(.., rest)| rest.get(index).copied());
        let home = field(2).filter(|home| !home.is_empty()).unwrap_or("/").to_owned();
        if let Some(primary) = primary {
            let named = entries(group).find(|(name, ..)| *name == primary).map(|(_, id, _)| id);
            let gid = named.or(primary.parse().ok()).or((primary == "root").then_some(0));
            let gid = gid.ok_or_else(|| format!("there is no group `{primary}`"))?;
            return Ok(Self { uid, gid, groups: Vec::new(), home });
        }
        let name = entry.as_ref().map(|(name, ..)| *name);
        let joined = entries(group).filter(|(.., rest)| {
            rest.first().is_some_and(|members| members.split(',').any(|one| Some(one) == name))
        });
        let gid = field(0).and_then(|gid| gid.parse().ok()).unwrap_or(0);
        Ok(Self { uid, gid, groups: joined.map(|(_, id, _)| id).collect(), home })
    }
}

/// Iterates over the name, the id and the remaining fields of each line of either file.
fn entries(text: &str) -> impl Iterator<Item = (&str, u32, Vec<&str>)> {
    text.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?, fields.collect()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_are_names_or_numbers() {
        let passwd = "db:x:70:71::/home/db:/bin/sh\n";
        let group = "db:x:71:\ntls:x:9:web,db\n";
        let find = |spec| {
            Account::find(spec, passwd, group).map(|one| (one.uid, one.gid, one.groups, one.home))
        };
        for spec in ["db", "70"] {
            assert_eq!(find(spec), Ok((70, 71, vec![9], "/home/db".into())));
        }
        assert_eq!(find("db:tls"), Ok((70, 9, vec![], "/home/db".into())));
        assert_eq!(find("1001"), Ok((1001, 0, vec![], "/".into())));
        assert_eq!(find("1001:5"), Ok((1001, 5, vec![], "/".into())));
        assert_eq!(find(""), Ok((0, 0, vec![], "/".into())));
        assert!(find("web").is_err() && find("db:web").is_err());
    }
}
