//! `atoll backups download`

use super::SHORT;
use crate::api::encode;
use crate::args::Global;
use crate::commands::download;
use crate::failure::Outcome;
use crate::out;
use std::path::PathBuf;

const ADVICE: &str = "run this command again, with a reader that does not stall for a minute; `atoll backups verify \
                      APP/SERVICE` says whether the backup is damaged, and --salvage then gets the rest";

pub(super) async fn run(id: &str, file: Option<PathBuf>, salvage: bool, global: &Global) -> Outcome {
    let api = super::api(global)?;
    let file = download::destination(file, format!("backup-{:.SHORT$}.tar", encode(id)), global)?;
    super::inconsistency::note_backup(&api, id).await;
    if salvage {
        out::note(
            "warning: files that end with .atoll-damaged are empty, or have zeros in place of their lost parts",
        );
    }
    let path = format!("/v1/backups/{}/archive?salvage={salvage}", encode(id));
    download::save(&api, (&path, ADVICE), &file, global).await
}
