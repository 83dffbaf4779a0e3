//! The secrets of an instance. Control sends them once, before the first start; then they stay in the instance's
//! folder, so that it starts again without control, and are removed with it.

use atoll_bundle_replica::{FetchBackoff, FetchError, ProgressReporter, say_it_waits};
use atoll_model::external::EgressField;
use atoll_model::variable::is_file_name;
use atoll_model::{ClusterName, InstanceId, SecretUse, ServiceSpec};
use atoll_process::files::{private_dir, write_atomic};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Requests an instance's secrets from control. Returns the values by name.
pub(crate) type SecretFetcher = Arc<
    dyn Fn(ClusterName, InstanceId) -> BoxFuture<'static, Result<BTreeMap<String, Vec<u8>>, FetchError>>
        + Send
        + Sync,
>;

/// The variables that a service's specification sets from secrets.
pub(crate) type SecretVariables = BTreeMap<String, SecretUse>;

/// The folder with a file for each variable, within the instance's folder.
pub(crate) const VARIABLES: &str = "secrets";
/// The folder with what only the sidecar gets. The program does not see it in its sandbox or container.
pub(crate) const EGRESS: &str = "egress";

/// What the sidecar adds to egress requests.
pub(crate) fn of_egress(spec: &ServiceSpec) -> SecretVariables {
    let used = |field: &EgressField| {
        (field.secret.to_string(), SecretUse { secret: field.secret.clone(), file: false })
    };
    spec.egress_fields.iter().map(used).collect()
}

/// Reads the secrets in a folder, by variable; `None` if any is missing.
pub(crate) fn load(folder: &Path, uses: &SecretVariables) -> Option<BTreeMap<String, String>> {
    let read = |(variable, used): (&String, &SecretUse)| {
        let file = file_of(folder, variable).ok()?;
        let value = match used.file {
            true => file.is_file().then(|| file.to_str().map(str::to_owned))??,
            false => std::fs::read_to_string(&file).ok()?,
        };
        Some((variable.clone(), value))
    };
    uses.iter().map(read).collect()
}

/// Gets an instance's secrets, unless it has them already. Retries while control is unreachable.
pub(crate) async fn prepare(
    ask: &SecretFetcher,
    (cluster, instance): (&ClusterName, &InstanceId),
    folder: &Path,
    uses: &SecretVariables,
    say: &ProgressReporter,
) -> Result<(), String> {
    if load(folder, uses).is_some() {
        return Ok(());
    }
    let values = self::ask(ask, (cluster, instance), say).await?;
    let (folder, uses) = (folder.to_owned(), uses.clone());
    let kept = tokio::task::spawn_blocking(move || save(&folder, &uses, &values)).await;
    kept.unwrap_or_else(|_panicked| Err(io::Error::other("the host failed")))
        .map_err(|cause| format!("its secrets could not be written on this host: {cause}"))
}

/// Asks control for an instance's secrets. Retries while control is unreachable.
pub(crate) async fn ask(
    ask: &SecretFetcher,
    (cluster, instance): (&ClusterName, &InstanceId),
    say: &ProgressReporter,
) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let mut pauses = FetchBackoff::default();
    loop {
        match ask(cluster.clone(), instance.clone()).await {
            Ok(values) => {
                say.send_replace(String::new());
                return Ok(values);
            }
            Err(FetchError::Refused(why)) => return Err(why),
            Err(FetchError::Away(why)) => {
                tracing::warn!(%instance, %cluster, why, "no secrets yet; trying again");
                say_it_waits(say, "it waits for its secrets from control", &why);
            }
        }
        pauses.wait().await;
    }
}

/// The name is a tenant's, and an earlier control has not checked it.
fn file_of(folder: &Path, variable: &str) -> io::Result<PathBuf> {
    let invalid = || io::Error::other(format!("`{}` is not the name of a variable", variable.escape_debug()));
    is_file_name(variable).then(|| folder.join(variable)).ok_or_else(invalid)
}

fn save(folder: &Path, uses: &SecretVariables, values: &BTreeMap<String, Vec<u8>>) -> io::Result<()> {
    private_dir(folder)?;
    for (variable, used) in uses {
        let value = values.get(used.secret.as_str());
        let value = value.ok_or_else(|| io::Error::other(format!("control sent no `{}`", used.secret)))?;
        write_atomic(&file_of(folder, variable)?, value, 0o600)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::os::unix::fs::PermissionsExt;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::sync::watch;

    fn uses() -> SecretVariables {
        let of = |secret: &str, file| SecretUse { secret: secret.parse().unwrap(), file };
        [("URL".to_owned(), of("db-url", false)), ("KEY".to_owned(), of("tls.key", true))].into()
    }

    #[tokio::test]
    async fn they_are_asked_for_once_and_only_the_owner_can_read_them() {
        let folder = tempfile::tempdir().unwrap();
        let asked = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&asked);
        let ask: SecretFetcher = Arc::new(move |_, _| {
            let answer =
                match count.fetch_add(1, Ordering::SeqCst) {
                    0 => Err(FetchError::Away("it is away".to_owned())),
                    _ => Ok([("db-url".to_owned(), b"a=b\n".to_vec()), ("tls.key".to_owned(), vec![0, 255])]
                        .into()),
                };
            async move { answer }.boxed()
        });
        let (say, _said) = watch::channel(String::new());
        let (cluster, instance) = ("default/shop/web".parse().unwrap(), InstanceId::from_parts(1, 1));
        assert_eq!(load(folder.path(), &uses()), None);
        for _ in 0..2 {
            prepare(&ask, (&cluster, &instance), folder.path(), &uses(), &say).await.unwrap();
        }
        assert_eq!(asked.load(Ordering::SeqCst), 2);
        let loaded = load(folder.path(), &uses()).unwrap();
        assert_eq!(loaded["URL"], "a=b\n");
        assert_eq!(std::fs::read(&loaded["KEY"]).unwrap(), [0, 255]);
        assert_eq!(std::fs::metadata(&loaded["KEY"]).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[tokio::test]
    async fn a_refusal_is_not_repeated() {
        let folder = tempfile::tempdir().unwrap();
        let ask: SecretFetcher =
            Arc::new(|_, _| async { Err(FetchError::Refused("no such secret".to_owned())) }.boxed());
        let (say, _said) = watch::channel(String::new());
        let whose = (&"default/shop/web".parse().unwrap(), &InstanceId::from_parts(1, 1));
        let why = prepare(&ask, whose, folder.path(), &uses(), &say).await.unwrap_err();
        assert_eq!(why, "no such secret");
    }

    #[test]
    fn a_variable_names_no_file_outside_of_its_folder() {
        let top = tempfile::tempdir().unwrap();
        let (folder, marker) = (top.path().join("secrets"), top.path().join("marker"));
        std::fs::write(&marker, "kept").unwrap();
        for variable in ["../marker".to_owned(), marker.display().to_string()] {
            let uses = [(variable, SecretUse { secret: "key".parse().unwrap(), file: false })].into();
            assert!(save(&folder, &uses, &[("key".to_owned(), b"new".to_vec())].into()).is_err());
            assert!(load(&folder, &uses).is_none());
        }
        assert_eq!(std::fs::read(marker).unwrap(), b"kept");
    }
}
