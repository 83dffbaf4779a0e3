use super::*;

/// Plays turns that alternate between client and server, in pieces of many sizes. `?` marks a client's error in what
/// is expected, and `!` the server's.
fn check(protocol: AppProtocol, turns: &[Vec<u8>], expected: &str) {
    for size in [1, 2, 3, 7, 100, 600, usize::MAX] {
        let (mut observer, mut seen, now) = (Observer::new(protocol), Vec::new(), Instant::now());
        for (sender, turn) in [Sender::Client, Sender::Server].into_iter().cycle().zip(turns) {
            for piece in turn.chunks(size) {
                observer.observe(sender, piece, now, &mut |done| {
                    let name = format!("{}{}", done.command, ["", "?", "!"][done.outcome as usize]);
                    seen.extend(std::iter::repeat_n(name, done.count as usize));
                });
            }
        }
        assert_eq!(seen.join(" "), expected, "in pieces of {size}");
    }
}

/// `;` separates messages. Words in brackets are an array, and those in braces a push.
fn redis(turns: &[&str], expected: &str) {
    let item = |word: &str| {
        if word.starts_with(':') { format!("{word}\r\n") } else { format!("${}\r\n{word}\r\n", word.len()) }
    };
    let message = |text: &str| {
        let words: Vec<_> = text.trim_matches(['[', ']', '{', '}']).split(' ').map(item).collect();
        match text.chars().next() {
            Some('[') => format!("*{}\r\n{}", words.len(), words.concat()),
            Some('{') => format!(">{}\r\n{}", words.len(), words.concat()),
            _ => format!("{text}\r\n"),
        }
    };
    let turns: Vec<Vec<u8>> =
        turns.iter().map(|turn| turn.split(';').map(message).collect::<String>().into()).collect();
    check(AppProtocol::Redis, &turns, expected);
}

#[test]
fn redis_pipelines_are_answered_in_order() {
    redis(
        &[
            "[get a];[GET b];[SET a \r\n*9];;PING;[hunter2];[INCR a]",
            "$-1;$2;\r\n;-OOM full;+PONG;-ERR unknown;:-1",
        ],
        "GET GET SET! PING _OTHER? INCR",
    );
    redis(
        &["[HGETALL a];[GET a];[EXEC]", "%1;+k;*2;_;,1.5;|1;+ttl;:3;-ERR no;*2;-ERR no;*0"],
        "HGETALL GET? EXEC",
    );
}

#[test]
fn redis_pushes_answer_nothing() {
    redis(
        &[
            "[SUBSCRIBE a b];[SUBSCRIBE c];[PING]",
            "[subscribe a :1];[subscribe b :2];[message a x];[subscribe c :3];[message a x];[pong ]",
            "[UNSUBSCRIBE];[LRANGE l 0 9];[LRANGE l 0 9]",
            "[unsubscribe a :2];[unsubscribe b :1];[unsubscribe c :0];[message a x];[subscribe a b]",
        ],
        "SUBSCRIBE SUBSCRIBE PING UNSUBSCRIBE LRANGE LRANGE",
    );
    redis(
        &["[SUBSCRIBE a];[LRANGE l 0 9]", "{subscribe a :1};{invalidate k};[message a x]"],
        "SUBSCRIBE LRANGE",
    );
}

#[test]
fn redis_parsing_stops_and_says_why() {
    for (first, why) in [
        ("\x16\x03\x01", "_ENCRYPTED"),
        ("*x", "_MALFORMED?"),
        ("*1;:1", "_MALFORMED?"),
        ("[MONITOR]", "_UNSUPPORTED"),
        ("[client reply off]", "_UNSUPPORTED"),
        (&"PING;TIME;".repeat(command::PENDING_MAX), "_OVERFLOW"),
    ] {
        redis(&[first, "+OK", "[PING]", "+PONG"], why);
    }
}

const STARTUP: &[u8] = b"\0\0\0\x10\0\x03\0\0user\0a\0\0";
const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";

/// `|` separates messages, each of which begins with its type.
fn messages(text: &str) -> Vec<u8> {
    let message = |text: &str| {
        [&text.as_bytes()[..1], &(text.len() as u32 + 3).to_be_bytes(), &text.as_bytes()[1..]].concat()
    };
    text.split('|').flat_map(message).collect()
}

fn postgres(turns: &[&str], expected: &str) {
    let mut all = vec![SSL_REQUEST.to_vec(), b"N".to_vec(), STARTUP.to_vec(), messages("R|K|ZI")];
    all.extend(turns.iter().copied().map(messages));
    check(AppProtocol::Postgres, &all, &format!("STARTUP {expected}"));
}

#[test]
fn simple_queries_are_named_by_their_keyword_or_else_their_tag() {
    let long = format!("Q/*{}*/delete", "x".repeat(900));
    postgres(
        &[
            "Q-- a\n /* b */ (select 1); show x",
            "T|D|CSELECT 1|CSHOW|ZI",
            &long,
            "N|CDELETE 3|A|ZI",
            "Qhunter2|Qinsert",
            "ESERROR\0C42601|ZI|ESERROR\0C53100|ZI",
        ],
        "SELECT DELETE _OTHER? INSERT!",
    );
}

#[test]
fn an_error_discards_a_pipeline_up_to_its_sync() {
    postgres(
        &[
            "Pa\0update t|Pb\0select 1|S",
            "1|1|ZI",
            "B\0b\0|E\0|B\0a\0|E\0|B\0b\0|E\0|S|B\0a\0|E\0|S",
            "2|D|CSELECT 1|2|EC23505|ZI|2|CUPDATE 1|ZI",
            "Pc\0drop|S|Qshow",
            "EC42601|ZI|CSHOW|ZI",
        ],
        "SELECT UPDATE? UPDATE DROP? SHOW",
    );
}

#[test]
fn a_sync_during_copy_gets_no_response() {
    for (end, expected) in [("CCOPY 1|ZI", "COPY SHOW"), ("EC22P02|ZI", "COPY? SHOW")] {
        postgres(&["P\0copy t|B\0\0|E\0|S", "1|2|G", "dQ\0\0\0\x04|c|S", end, "Qshow", "CSHOW|ZI"], expected);
    }
}

#[test]
fn postgres_parsing_stops_and_says_why() {
    let run = |turns: &[&[u8]], expected| {
        check(AppProtocol::Postgres, &Vec::from_iter(turns.iter().map(|turn| turn.to_vec())), expected)
    };
    run(&[SSL_REQUEST, b"S", b"\x16\x03\x01"], "_ENCRYPTED");
    run(&[b"GET / HTTP/1.1"], "_MALFORMED?");
    run(&[STARTUP, &messages("EC28P01"), b"Q\0\0\0\x01"], "STARTUP? _MALFORMED?");
    postgres(&["QSTART_REPLICATION", "W|d"], "_UNSUPPORTED");
}

/// Plays turns byte by byte, and marks each with `.` if the connection is idle after it, and else with `x`.
fn idle_marks(protocol: AppProtocol, turns: &[Vec<u8>]) -> String {
    let (mut observer, now) = (Observer::new(protocol), Instant::now());
    let play = |(sender, turn): (Sender, &Vec<u8>)| {
        for (index, byte) in turn.iter().enumerate() {
            assert!(index == 0 || !observer.is_idle(), "within {turn:?}");
            observer.observe(sender, &[*byte], now, &mut |_| {});
        }
        if observer.is_idle() { '.' } else { 'x' }
    };
    [Sender::Client, Sender::Server].into_iter().cycle().zip(turns).map(play).collect()
}

#[test]
fn postgres_is_idle_only_between_transactions() {
    let marks = |turns: &[&str]| {
        let start = [STARTUP.to_vec(), messages("R|K|ZI")];
        idle_marks(
            AppProtocol::Postgres,
            &Vec::from_iter(start.into_iter().chain(turns.iter().copied().map(messages))),
        )
    };
    assert_eq!(marks(&["Qbegin", "CBEGIN|ZT", "Qx", "EC42601|ZE", "Qrollback", "CROLLBACK|ZI"]), "x.xxxxx.");
    assert_eq!(marks(&["Qshow|Qshow", "CSHOW|ZI|CSHOW|ZI"]), "x.x.");
    assert_eq!(marks(&["P\0update t|B\0\0|E\0|H", "1|2|CUPDATE 1", "S", "ZI"]), "x.xxx.");
    assert_eq!(idle_marks(AppProtocol::Postgres, &[SSL_REQUEST.to_vec(), b"S".to_vec()]), "xx");
}

#[test]
fn redis_is_idle_only_between_transactions() {
    let marks = |turns: &str| {
        idle_marks(
            AppProtocol::Redis,
            &Vec::from_iter(turns.split(',').map(|turn| format!("{turn}\r\n").into_bytes())),
        )
    };
    assert_eq!(marks("GET a\r\nGET b,$-1\r\n$1\r\nb"), "x.");
    assert_eq!(marks("WATCH a,+OK,UNWATCH,+OK"), "xxx.");
    assert_eq!(marks("MULTI,+OK,UNWATCH,+QUEUED,EXEC,*1\r\n+OK"), "xxxxx.");
}
