//! Finds the port of a server that ignores `$PORT`.

/// The port in a command, or the default of its server.
pub(crate) fn of_command(run: &[String]) -> Option<u16> {
    let line = run.join(" ");
    if line.contains("$PORT") || line.contains("${PORT") {
        return None;
    }
    let words: Vec<&str> = line.split([' ', '=']).collect();
    let named = words.windows(2).find_map(|pair| match pair {
        ["--port" | "-p" | "--server.port" | "http.server", port] => number(port),
        ["--bind" | "-b" | "--listen" | "-l" | "-S" | "runserver", address] => {
            number(address.rsplit(':').next()?)
        }
        _ => None,
    });
    let defaults = [("uvicorn", 8000), ("hypercorn", 8000), ("daphne", 8000), ("streamlit", 8501)];
    named.or_else(|| defaults.iter().find(|(server, _)| words.contains(server)).map(|(_, port)| *port))
}

/// The port in a program's main file, unless that reads the variable.
pub(crate) fn of_source(code: &str) -> Option<u16> {
    if ["env.PORT", "\"PORT\"", "'PORT'"].iter().any(|variable| code.contains(variable)) {
        return None;
    }
    let code = code.to_lowercase().replace([' ', '\t'], "");
    let lines = code.lines().filter(|line| !line.starts_with("//") && !line.starts_with('#'));
    let lines: Vec<&str> = lines.collect();
    let after = |sign: &&str| lines.iter().find_map(|line| number(line.split_once(*sign)?.1));
    // A plain `port:` is as often that of a database.
    [
        "listen(",
        "listen({port:",
        "(\":",
        "addr:\":",
        "\"0.0.0.0:",
        "0.0.0.0\",",
        "constport=",
        "letport=",
        "varport=",
        ",port=",
    ]
    .iter()
    .find_map(after)
}

fn number(text: &str) -> Option<u16> {
    let digits = text.split(|char: char| !char.is_ascii_digit()).next()?;
    digits.parse().ok().filter(|port| *port != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_ports_are_found() {
        for (line, port) in [
            ("gunicorn app:app", None),
            ("gunicorn -b 0.0.0.0:5000 app:app", Some(5000)),
            ("uvicorn main:app", Some(8000)),
            ("uvicorn main:app --port=${PORT}", None),
            ("next start -p 4000", Some(4000)),
        ] {
            assert_eq!(of_command(&[line.to_owned()]), port, "{line}");
        }
        for (code, port) in [
            ("app.listen(3000, () => {})", Some(3000)),
            ("const port = 3001\napp.listen(port)", Some(3001)),
            ("app.listen(process.env.PORT || 3000)", None),
            ("// app.listen(1)\nnew Pool({ port: 5432 })", None),
            ("http.ListenAndServe(\":8080\", nil)", Some(8080)),
            ("TcpListener::bind(\"0.0.0.0:3000\")", Some(3000)),
            ("app.listen(70000)", None),
        ] {
            assert_eq!(of_source(code), port, "{code}");
        }
    }
}
