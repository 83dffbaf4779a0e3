//! `atoll db export`

use super::remote::RemoteDatabase;
use crate::args::{Database, DbExportArgs, Global};
use crate::commands::download::{self, ChunkWriter};
use crate::failure::Outcome;
use crate::out;

pub(super) async fn run(args: DbExportArgs, global: &Global) -> Outcome {
    let remote = RemoteDatabase::find_single(&args.of, global).await?;
    let extension = match remote.database {
        Database::Postgres => "dump",
        Database::Redis => "rdb",
        Database::Mysql => "sql",
    };
    let file =
        download::destination(args.file, format!("{}-{}.{extension}", remote.app, remote.service), global)?;
    let format = if file.extension().is_some_and(|extension| extension == "sql") { "sql" } else { "native" };
    download::save_with(&file, global, async |writer: &mut ChunkWriter<'_>| {
        let script = ("export", remote.scripts().export);
        let messages = remote.run(script, &[format], None, |chunk| writer.write(chunk)).await?;
        messages.iter().for_each(|line| out::note(line));
        Ok(())
    })
    .await
}
