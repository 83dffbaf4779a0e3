//! `atoll db export`

use crate::args::{Database, DbExportArgs, Global};
use crate::commands::download::{self, ChunkWriter};
use crate::commands::remote_database::RemoteDatabase;
use crate::failure::{self, Outcome};
use crate::out;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;
use std::path::Path;

pub(super) async fn run(args: DbExportArgs, global: &Global) -> Outcome {
    let remote = RemoteDatabase::find_single(&args.of, global).await?;
    let extension = match remote.database {
        Database::Postgres => "dump",
        Database::Redis => "rdb",
        Database::Mysql => "sql",
    };
    let file =
        download::destination(args.file, format!("{}-{}.{extension}", remote.app, remote.service), global)?;
    let has_extension =
        |file: &Path, wanted: &str| file.extension().is_some_and(|extension| extension == wanted);
    let mut encoder = has_extension(&file, "gz").then(|| GzEncoder::new(Vec::new(), Compression::fast()));
    let content = if encoder.is_some() { file.with_extension("") } else { file.clone() };
    let format = if has_extension(&content, "sql") { "sql" } else { "native" };
    download::save_with(&file, global, async |writer: &mut ChunkWriter<'_>| {
        let failed = |error| failure::io("cannot compress the dump", &error);
        let write = |chunk: &[u8]| match &mut encoder {
            Some(encoder) => {
                encoder.write_all(chunk).map_err(failed)?;
                writer.write(&std::mem::take(encoder.get_mut()))
            }
            None => writer.write(chunk),
        };
        let messages = remote.run(("export", remote.scripts().export), &[format], None, write).await?;
        if let Some(encoder) = encoder.take() {
            writer.write(&encoder.finish().map_err(failed)?)?;
        }
        messages.iter().for_each(|line| out::note(line));
        Ok(())
    })
    .await
}
