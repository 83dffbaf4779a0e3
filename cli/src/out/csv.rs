//! CSV (RFC 4180) that is safe to open in a spreadsheet.

use super::harmless;
use serde_json::Value;

/// A line of cells, without its end.
pub(crate) fn line<'v>(cells: impl IntoIterator<Item = &'v Value>) -> String {
    cells.into_iter().map(cell).collect::<Vec<_>>().join(",")
}

fn cell(value: &Value) -> String {
    let text = match value {
        Value::String(text) => text,
        Value::Null => return String::new(),
        other => return other.to_string(),
    };
    // Spreadsheets run a formula even if it is quoted.
    let guard = if text.trim_start().starts_with(['=', '+', '-', '@']) { "'" } else { "" };
    format!("\"{guard}{}\"", harmless(text).replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn text_stays_text() {
        let cells = [json!("shop"), json!(u64::MAX), json!("a,\"b\""), json!("=1+1"), json!(" @x")];
        assert_eq!(line(&cells), r#""shop",18446744073709551615,"a,""b""","'=1+1","' @x""#);
        assert!(!line(&[json!("a\r\n=b")]).contains(['\r', '\n']));
    }
}
