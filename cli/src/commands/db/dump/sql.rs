//! Copies a dump in plain text, without the statements about its former server's roles, owners and databases.
//!
//! Those statements would fail for roles that don't exist here, or act outside the staged database. Lines keep their numbers, which
//! the client's errors name.

use super::DumpError;
use std::io::{BufRead, Read, Write};

/// A line can hold a whole row, which neither database allows to be larger.
const LINE_BYTES_MAX: u64 = 2 << 30;
/// How much of a statement's first line decides what it is.
const HEAD_BYTES: usize = 400;
/// The comment that a dump program writes first, and the one that it writes last.
const FRAMES: [(&str, &str); 3] = [
    ("-- PostgreSQL database dump", "-- PostgreSQL database dump complete"),
    ("-- MySQL dump", "-- Dump completed"),
    ("-- MariaDB dump", "-- Dump completed"),
];
/// psql knows the name of the staged database.
const ALTER_STAGED: &str = "ALTER DATABASE :DBNAME";
const SKIPPED: &[&str] = &[
    "GRANT ",
    "REVOKE ",
    "ALTER DEFAULT PRIVILEGES ",
    "SET SESSION AUTHORIZATION ",
    "CREATE ROLE ",
    "ALTER ROLE ",
    "DROP ROLE ",
    "CREATE USER ",
    "ALTER USER ",
    "DROP USER ",
    "CREATE DATABASE ",
    "ALTER DATABASE ",
    "DROP DATABASE ",
    "COMMENT ON DATABASE ",
    "ALTER SYSTEM ",
    "SET DEFAULT_TABLESPACE ",
    "SET TRANSACTION_TIMEOUT ",
    "SET @@GLOBAL.",
    "SET GLOBAL ",
    "SET @@SESSION.SQL_LOG_BIN",
    "CHANGE MASTER ",
    "CHANGE REPLICATION ",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    Mysql,
}

/// What the next byte belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Context {
    Code,
    Quoted {
        end: Vec<u8>,
        has_escapes: bool,
    },
    Comment {
        depth: u32,
    },
    /// The rows after `COPY … FROM stdin`.
    Rows,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Statement {
    Skipped,
    Kept,
    Copy,
    /// One of MySQL that may name its definer.
    Definition,
}

struct Filter {
    dialect: Dialect,
    context: Context,
    statement: Option<Statement>,
    delimiter: Vec<u8>,
    /// The command that has chosen a database.
    connection: Option<String>,
    /// The trailer that the dump's tool writes last. A dump without it is truncated.
    awaited: Option<&'static str>,
    /// Whether `pg_dump --clean` may still be dropping what the staged database does not have.
    is_cleaning: bool,
    is_in_transaction: bool,
    /// What is written in place of the token that is left out.
    replacement: &'static str,
    skipped: u64,
}

/// Returns the number of statements that are left out.
pub(super) fn copy(
    dialect: Dialect,
    input: &mut dyn BufRead,
    output: &mut dyn Write,
) -> Result<u64, DumpError> {
    let mut filter = Filter {
        dialect,
        context: Context::Code,
        statement: None,
        delimiter: b";".to_vec(),
        connection: None,
        awaited: None,
        is_cleaning: false,
        is_in_transaction: false,
        replacement: "",
        skipped: 0,
    };
    let (mut line, mut kept) = (Vec::new(), Vec::new());
    for number in 1_u64.. {
        line.clear();
        kept.clear();
        let result = match (&mut *input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64 {
            0 => break,
            LINE_BYTES_MAX => Err("it is longer than 2 GiB".to_owned()),
            _ => filter.line(&line, &mut kept),
        };
        result.map_err(|why| DumpError::Refused(format!("line {number}: {why}")))?;
        output.write_all(&kept).map_err(DumpError::Send)?;
    }
    match (filter.awaited, filter.context) {
        (None, Context::Code) if filter.statement.is_some() => {
            Err(DumpError::Refused("it is cut off: its last statement has no `;`".to_owned()))
        }
        (None, Context::Code) if filter.is_in_transaction => {
            Err(DumpError::Refused("it is cut off: its last transaction has no COMMIT".to_owned()))
        }
        (None, Context::Code) => Ok(filter.skipped),
        (Some(comment), _) => {
            Err(DumpError::Refused(format!("it is cut off: it lacks the line `{comment}`")))
        }
        (None, _) => {
            Err(DumpError::Refused("it is cut off within a string, a comment or a table's rows".to_owned()))
        }
    }
}

impl Filter {
    fn line(&mut self, line: &[u8], kept: &mut Vec<u8>) -> Result<(), String> {
        if self.context == Context::Rows {
            if line.trim_ascii_end() == b"\\." {
                self.context = Context::Code;
            }
            kept.extend_from_slice(line);
            return Ok(());
        }
        let mut at = 0;
        while at < line.len() {
            let was_skipped = self.statement == Some(Statement::Skipped);
            let (length, is_kept) = self.token(line, at)?;
            let token = &line[at..at + length];
            match is_kept && !was_skipped {
                true => kept.extend_from_slice(token),
                false => kept.extend(token.iter().filter(|byte| **byte == b'\n')),
            }
            kept.extend_from_slice(std::mem::take(&mut self.replacement).as_bytes());
            at += length;
        }
        Ok(())
    }

    /// Returns the length of the token at a position, which is 0 if only the state changes, and whether it is kept.
    fn token(&mut self, line: &[u8], at: usize) -> Result<(usize, bool), String> {
        let rest = &line[at..];
        let length = match &mut self.context {
            Context::Code => return self.code(&line[..at], rest),
            Context::Rows => rest.len(),
            Context::Quoted { has_escapes: true, .. } if rest[0] == b'\\' => rest.len().min(2),
            // In a string with escapes, a doubled quote must not end those.
            Context::Quoted { end, has_escapes: true } if rest.starts_with(&[end[0]; 2]) => 2,
            Context::Quoted { end, .. } if rest.starts_with(end) => {
                let length = end.len();
                self.context = Context::Code;
                length
            }
            Context::Quoted { end, .. } => {
                1 + rest[1..].iter().take_while(|byte| ![end[0], b'\\'].contains(byte)).count()
            }
            Context::Comment { depth } if rest.starts_with(b"*/") => {
                *depth -= 1;
                if *depth == 0 {
                    self.context = Context::Code;
                }
                2
            }
            Context::Comment { depth } if rest.starts_with(b"/*") && self.dialect == Dialect::Postgres => {
                *depth += 1;
                2
            }
            Context::Comment { .. } => 1,
        };
        Ok((length, true))
    }

    fn code(&mut self, before: &[u8], rest: &[u8]) -> Result<(usize, bool), String> {
        let is_mysql = self.dialect == Dialect::Mysql;
        let is_dashes =
            rest.starts_with(b"--") && (!is_mysql || rest.get(2).is_none_or(u8::is_ascii_whitespace));
        if is_dashes || (is_mysql && rest[0] == b'#') {
            self.note_comment(&head(rest));
            return Ok((rest.len(), true));
        }
        // MySQL runs what is in a comment with a version.
        if rest.starts_with(b"/*") && !(is_mysql && (rest.starts_with(b"/*!") || rest.starts_with(b"/*M!"))) {
            self.context = Context::Comment { depth: 1 };
            return Ok((2, true));
        }
        if rest[0].is_ascii_whitespace() {
            return Ok((1, true));
        }
        let Some(statement) = self.statement else { return self.begin(rest) };
        if rest.starts_with(&self.delimiter) {
            let reads_rows = || {
                before.trim_ascii_end().to_ascii_lowercase().windows(10).any(|words| words == b"from stdin")
            };
            if statement == Statement::Copy && reads_rows() {
                self.context = Context::Rows;
            }
            self.statement = None;
            return Ok((self.delimiter.len(), true));
        }
        let is_in_word = before.last().is_some_and(|byte| is_word_byte(*byte));
        let end = match rest[0] {
            b'\\' if !is_mysql => return Err("it has a command of psql within a statement".to_owned()),
            b'\'' | b'"' => &rest[..1],
            b'`' if is_mysql => &rest[..1],
            b'$' if !is_mysql && !is_in_word => dollar_quote(rest),
            _ => &[],
        };
        if !end.is_empty() {
            let is_extended = matches!(before, [.., first, b'e' | b'E'] if !is_word_byte(*first))
                || before.eq_ignore_ascii_case(b"e");
            let has_escapes = if is_mysql { end != b"`" } else { end == b"'" && is_extended };
            self.context = Context::Quoted { end: end.to_vec(), has_escapes };
            return Ok((end.len(), true));
        }
        match definer(rest).filter(|_| statement == Statement::Definition && !is_in_word) {
            Some(length) => {
                self.statement = Some(Statement::Kept);
                Ok((length, false))
            }
            None => Ok((1, true)),
        }
    }

    /// Decides about the statement or the client's command that begins here.
    fn begin(&mut self, rest: &[u8]) -> Result<(usize, bool), String> {
        let (text, is_mysql) = (head(rest), self.dialect == Dialect::Mysql);
        if is_mysql && text.to_uppercase().starts_with("DELIMITER ") {
            self.delimiter = text.split_whitespace().nth(1).unwrap_or(";").as_bytes().to_vec();
            return Ok((rest.len(), true));
        }
        if text.starts_with("\\connect ") || text.starts_with("\\c ") {
            return self.connect(&text).map(|()| (rest.len(), false));
        }
        // These keep a dump from running the client's commands, as this filter does. Older clients don't know them.
        if ["\\restrict ", "\\unrestrict ", "/*M!999999\\-", "/*!999999\\-"]
            .iter()
            .any(|start| text.starts_with(start))
        {
            return Ok((rest.len(), false));
        }
        if text.starts_with('\\') && !text.starts_with("\\encoding ") {
            return Err(format!(
                "`{:.20}` is a command of the client, which an import does not run",
                crate::out::harmless(&text)
            ));
        }
        if text.starts_with('\\') {
            return Ok((rest.len(), true));
        }
        let is_versioned = |char: char| "/*M! ".contains(char) || char.is_ascii_digit();
        let code = if text.starts_with("/*") { text.trim_start_matches(is_versioned) } else { &text };
        let words = Vec::from_iter(code.split_whitespace()).join(" ").to_uppercase();
        if is_mysql && words.starts_with("USE ") {
            self.connect(words.split(';').next().unwrap_or_default())?;
        }
        if let Some(length) = database_setting(rest).filter(|_| !is_mysql) {
            (self.statement, self.replacement) = (Some(Statement::Kept), ALTER_STAGED);
            return Ok((length, false));
        }
        self.note_transaction(&words);
        let statement = self.classify(&words);
        self.skipped += u64::from(statement == Statement::Skipped && !words.starts_with("SET "));
        self.statement = Some(statement);
        Ok((0, true))
    }

    fn classify(&self, words: &str) -> Statement {
        let starts = |starts: &[&str]| starts.iter().any(|start| words.starts_with(start));
        let is_of_dialect = match self.dialect {
            Dialect::Mysql => starts(&["USE ", "CREATE SCHEMA ", "DROP SCHEMA "]),
            Dialect::Postgres => {
                let sets_owner =
                    words.starts_with("ALTER ") && words.contains(" OWNER TO ") && !words.contains('\'');
                sets_owner
                    || starts(&["CREATE SCHEMA PUBLIC;"])
                    || (self.is_cleaning && starts(&["DROP ", "ALTER "]))
            }
        };
        match self.dialect {
            _ if is_of_dialect || (starts(SKIPPED) && !words.contains(" USER MAPPING ")) => {
                Statement::Skipped
            }
            Dialect::Postgres if starts(&["COPY "]) => Statement::Copy,
            Dialect::Mysql if words.starts_with("CREATE") => Statement::Definition,
            _ => Statement::Kept,
        }
    }

    /// A client that reaches the end within a transaction rolls that back, and still succeeds.
    fn note_transaction(&mut self, words: &str) {
        let words = Vec::from_iter(
            words.split(';').next().unwrap_or_default().split([' ', '=']).filter(|word| !word.is_empty()),
        );
        match words[..] {
            ["BEGIN", ..] | ["START", "TRANSACTION", ..] | ["SET", "AUTOCOMMIT", "0"] => {
                self.is_in_transaction = true
            }
            ["ROLLBACK", "TO", ..] => {}
            ["COMMIT" | "END" | "ROLLBACK", ..] => self.is_in_transaction = false,
            _ => {}
        }
    }

    fn connect(&mut self, command: &str) -> Result<(), String> {
        match self.connection.get_or_insert_with(|| command.to_owned()) == command {
            true => Ok(()),
            false => Err("it is a dump of several databases: make one of a single database".to_owned()),
        }
    }

    fn note_comment(&mut self, comment: &str) {
        if self.statement.is_some() {
            return;
        }
        self.is_cleaning &= !comment.contains(" Name: ");
        if self.awaited.is_some_and(|last| comment.starts_with(last)) {
            self.awaited = None;
        } else if let Some((_, last)) =
            FRAMES.iter().find(|(first, last)| comment.starts_with(first) && !comment.starts_with(last))
        {
            (self.awaited, self.is_cleaning) = (Some(*last), self.dialect == Dialect::Postgres);
        }
    }
}

/// The length of `ALTER DATABASE name` at the start, if the statement sets a parameter.
fn database_setting(rest: &[u8]) -> Option<usize> {
    let name = rest.strip_prefix(b"ALTER DATABASE ")?;
    let mut is_quoted = false;
    let length = name.iter().position(|byte| {
        is_quoted ^= *byte == b'"';
        !is_quoted && *byte == b' '
    })?;
    let parameter = name[length..].strip_prefix(b" SET ")?;
    // These name objects of the former server.
    let is_local = ["TABLESPACE ", "default_tablespace ", "role "]
        .iter()
        .any(|start| parameter.starts_with(start.as_bytes()));
    (!is_local).then_some(rest.len() - name.len() + length)
}

/// The settings of the database in the first bytes of an archive of `pg_dump`, as statements on one line. `pg_restore`
/// applies them only to a database that it creates.
pub(super) fn settings_of_archive(head: &[u8]) -> Vec<u8> {
    let find = |text: &[u8], part: &[u8]| text.windows(part.len()).position(|window| window == part);
    // An entry of the table of contents has its statements after their length, which has four bytes.
    let statements = || {
        let entry = &head[find(head, b"DATABASE PROPERTIES")?..];
        let (before, text) = entry.split_at(find(entry, b"ALTER ")?);
        text.get(..usize::try_from(u32::from_le_bytes(*before.last_chunk()?)).ok()?)
    };
    let mut settings = Vec::new();
    for line in
        statements().unwrap_or_default().split(|byte| *byte == b'\n').filter(|line| line.ends_with(b";"))
    {
        if let Some(length) = database_setting(line) {
            settings.extend([ALTER_STAGED.as_bytes(), &line[length..]].concat());
        }
    }
    settings
}

fn head(rest: &[u8]) -> String {
    String::from_utf8_lossy(&rest[..rest.len().min(HEAD_BYTES)]).trim_end().to_owned()
}

const fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$' || !byte.is_ascii()
}

/// The `$tag$` at the start; empty for a parameter such as `$1`.
fn dollar_quote(rest: &[u8]) -> &[u8] {
    let length = rest[1..].iter().take_while(|byte| is_word_byte(**byte) && **byte != b'$').count();
    let is_quote = rest.get(length + 1) == Some(&b'$') && !rest[1].is_ascii_digit();
    if is_quote { &rest[..length + 2] } else { &[] }
}

/// The length of ``DEFINER=`user`@`host` `` at the start.
fn definer(rest: &[u8]) -> Option<usize> {
    let (word, after) = rest.split_at_checked(7)?;
    let account = after
        .trim_ascii_start()
        .strip_prefix(b"=")
        .filter(|_| word.eq_ignore_ascii_case(b"DEFINER"))?
        .trim_ascii_start();
    let length = account.iter().take_while(|byte| !byte.is_ascii_whitespace() && **byte != b'*').count();
    account[..length].contains(&b'@').then_some(rest.len() - account.len() + length)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use Dialect::{Mysql, Postgres};

    fn filtered(dialect: Dialect, text: &[u8]) -> Result<String, String> {
        let mut output = Vec::new();
        copy(dialect, &mut &*text, &mut output).map_err(|error| error.to_string())?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// `«»` marks what is to be left out.
    fn check(dialect: Dialect, marked: &str) {
        let parts = marked.split(['«', '»']).enumerate();
        let kept = parts.map(
            |(index, part)| if index % 2 == 0 { part.to_owned() } else { part.replace(|c| c != '\n', "") },
        );
        assert_eq!(
            filtered(dialect, marked.replace(['«', '»'], "").as_bytes()).unwrap(),
            kept.collect::<String>()
        );
    }

    #[test]
    fn only_whole_statements_of_postgresql_are_left_out() {
        check(
            Postgres,
            r"-- PostgreSQL database dump
«\restrict abc»
«DROP DATABASE app;»
«ALTER TABLE ONLY public.t DROP CONSTRAINT t_pkey;»
«\connect app»
-- Name: t; Type: TABLE
CREATE FUNCTION f() RETURNS void AS $_$ BEGIN SELECT $1, 'x';
GRANT ALL ON t TO a;
END $_$; «ALTER FUNCTION f() OWNER TO heroku;» DROP TABLE a$b$;
/* a /* nested; */ 'comment */ «grant all
  on t to b;»
INSERT INTO t VALUES ('C:\', E'it''s \' ;
REVOKE a;');
ALTER TABLE t ALTER a SET DEFAULT ' OWNER TO ';
CREATE USER MAPPING FOR a SERVER b;
BEGIN; «ALTER DATABASE a SET TABLESPACE b;» COMMIT;
COPY public.t (a) FROM stdin;
GRANT it's
\N
\.
«\connect app»
-- PostgreSQL database dump complete
",
        );
    }

    #[test]
    fn only_whole_statements_and_definers_of_mysql_are_left_out() {
        check(
            Mysql,
            r"«/*M!999999\- enable the sandbox mode */»
-- MariaDB dump
«SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a,
b';»
«/*!40000 DROP DATABASE IF EXISTS `app`*/;»
«USE `app`;»
INSERT INTO t VALUES ('it\'s; DEFINER=`a`@`b`
use it;', 1--1); # it's
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 «DEFINER=`root`@`%`»*/ /*!50003 TRIGGER a BEGIN SET @a = 1;
DROP DATABASE b; END */;;
DELIMITER ;
/*!50001 CREATE ALGORITHM=UNDEFINED */
/*!50013 «DEFINER=`root`@`localhost`» SQL SECURITY DEFINER */;
-- Dump completed on 2027-01-05
",
        );
    }

    #[test]
    fn a_dump_that_is_cut_off_or_reaches_further_is_refused() {
        for (dialect, text, cause) in [
            (Postgres, "-- PostgreSQL database dump\nCREATE TABLE t ();\n", "cut off"),
            (Mysql, "-- MySQL dump 10.13\nINSERT INTO t VALUES (1);\n", "cut off"),
            (Postgres, "COPY t FROM stdin;\n1\n", "cut off"),
            (Postgres, "begin;\ninsert into t values (1); rollback to a;\n", "no COMMIT"),
            (Mysql, "SET autocommit=0;\nINSERT INTO t VALUES (1);\n", "no COMMIT"),
            (Mysql, "INSERT INTO t VALUES (1),(2)", "no `;`"),
            (Mysql, "INSERT INTO t VALUES ('a", "cut off"),
            (Postgres, "\\connect a\n\\connect b\n", "line 2: it is a dump of several"),
            (Mysql, "USE a;\nuse b;", "several"),
            (Postgres, "SELECT 1;\n\\i other.sql\n", "line 2: `\\i other.sql`"),
            (Postgres, "SELECT 1 \\c app\n", "within a statement"),
        ] {
            let error = filtered(dialect, text.as_bytes()).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn text_without_such_statements_is_unchanged(text in r#"([ ;'"`$eE1\n#é]|/\*|\*/|--|/\*!|\\'){0,40}"#) {
            for dialect in [Postgres, Mysql] {
                if let Ok(output) = filtered(dialect, text.as_bytes()) {
                    assert_eq!(output, text);
                }
            }
        }
    }
}
