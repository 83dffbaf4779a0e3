//! Names a statement by its first keyword.

use crate::database::command::{OTHER, Vocabulary};
use std::sync::LazyLock;

static KEYWORDS: LazyLock<Vocabulary> = LazyLock::new(|| {
    Vocabulary::new(
        "ABORT ALTER ANALYZE BEGIN CALL CHECKPOINT CLOSE CLUSTER COMMENT COMMIT COPY CREATE DEALLOCATE DECLARE \
         DELETE DISCARD DO DROP END EXECUTE EXPLAIN FETCH GRANT IMPORT INSERT LISTEN LOAD LOCK MERGE MOVE NOTIFY \
         PREPARE REASSIGN REFRESH REINDEX RELEASE RESET REVOKE ROLLBACK SAVEPOINT SECURITY SELECT SET SHOW START \
         TABLE TRUNCATE UNLISTEN UPDATE VACUUM VALUES WITH",
    )
});

/// The keyword with which SQL, or a command tag, begins.
pub(super) fn keyword_of(mut text: &[u8]) -> &'static str {
    loop {
        text = text.trim_ascii_start();
        let skipped = match text {
            [b'(' | b';', ..] => Some(1),
            [b'-', b'-', ..] => text.iter().position(|byte| *byte == b'\n'),
            [b'/', b'*', rest @ ..] => rest.windows(2).position(|pair| pair == b"*/").map(|end| end + 4),
            _ => {
                return KEYWORDS.find(
                    text.split(|byte| !byte.is_ascii_alphabetic() && *byte != b'_')
                        .next()
                        .unwrap_or_default(),
                );
            }
        };
        let Some(skipped) = skipped else { return OTHER };
        text = &text[skipped..];
    }
}
