//! `atoll init`

mod draft;

pub(super) use draft::{Draft, FILE, FirstDeploy, schema_warning};

use crate::args::{Global, InitArgs};
use crate::failure::Outcome;
use crate::out::{self, Format};
use atoll_detect::LOOKED_FOR;

pub(super) async fn run(args: InitArgs, global: &Global) -> Outcome {
    let draft = Draft::detect(&args, global).await?;
    draft.show();
    if !draft.is_detected {
        out::note("looked for:");
        LOOKED_FOR.iter().for_each(|sign| out::note(&format!("  {sign}")));
    }
    let databases = draft.databases();
    // This command works without a platform too.
    if let Ok(api) = super::api(global)
        && let Ok(Ok(Some(app))) =
            tokio::time::timeout(super::add::PLATFORM_WAIT, draft.taken_name(&api)).await
    {
        out::note(&format!(
            "warning: the app `{app}` exists already, and a deploy would replace it: if that is another project, change `app` in {FILE}"
        ));
    }
    let required = draft.required_variables();
    let (summary, _) = draft.save(&databases, global).await?;
    for variable in required {
        out::note(&out::harmless(&format!(
            "next: {variable}; set it with `atoll env set {}`",
            variable.name
        )));
    }
    if global.output == Format::Json {
        out::json(&summary);
    }
    out::note("then run `atoll deploy`");
    Ok(())
}
