//! `pangolinctl dns record import`.

use std::{io::Read as _, path::Path, time::Duration};

use pangolin_core::{HostName, model::dns::ZONE_FILE_MAX};
use pangolin_wire::{ImportRecords, ImportedRecords, endpoints::PostZoneImport, zone_text};

use crate::{failure::Failure, print, session::Session};

/// A large file is imported in several steps.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(
    session: &Session,
    zone: &HostName,
    file: &Path,
    replace: bool,
    skip_invalid: bool,
) -> Result<(), Failure> {
    let text = read(file)?;
    let name = (file.as_os_str() != "-").then(|| file.display().to_string());
    let request = ImportRecords { text, replace, skip_invalid };
    let answer = session.request(PostZoneImport(zone.clone()), &(), &request, Some(TIMEOUT)).await;
    let answer =
        answer.map_err(|failure| failure.map_message(|message| with_file(message, name.as_deref())))?;
    let imported: ImportedRecords = session.parse(&answer)?;
    for (what, lines) in [("left out", &imported.skipped), ("note", &imported.warnings)] {
        lines.iter().for_each(|line| print::remark(&format!("{what}: {}", with_file(line, name.as_deref()))));
    }
    session.done(&answer)
}

fn read(file: &Path) -> Result<String, Failure> {
    let cannot = |error: String| Failure::usage(format!("can't read {}: {error}", file.display()));
    let mut bytes = Vec::new();
    let read_max = ZONE_FILE_MAX as u64 + 1;
    let read = match file.as_os_str() == "-" {
        true => std::io::stdin().take(read_max).read_to_end(&mut bytes),
        false => std::fs::File::open(file).and_then(|file| file.take(read_max).read_to_end(&mut bytes)),
    };
    read.map_err(|error| cannot(error.to_string()))?;
    if bytes.len() > ZONE_FILE_MAX {
        let limit = ZONE_FILE_MAX / 1024 / 1024;
        return Err(cannot(format!(
            "it is larger than {limit} MiB, the limit for zone files. Split it into several files"
        )));
    }
    let decoded = zone_text::decode(&bytes).map_err(|error| cannot(error.to_string()))?;
    if decoded.has_raw_bytes {
        print::remark(
            "note: texts in quotation marks are not UTF-8, and DNS will return their bytes unchanged. If clients \
             expect UTF-8, save the file as UTF-8 and import it with --replace",
        );
    }
    Ok(decoded.text)
}

/// Adds the name of the file to each line that starts with a line number.
fn with_file(message: &str, file: Option<&str>) -> String {
    let Some(file) = file else { return message.to_owned() };
    let named = |line: &str| match line.starts_with("line ") {
        true => format!("{file}, {line}"),
        false => line.to_owned(),
    };
    message.lines().map(named).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_the_file() {
        let message = "line 3: wrong\nno line 4\nline 5: wrong";
        assert_eq!(with_file(message, None), message);
        assert_eq!(
            with_file(message, Some("a.zone")),
            "a.zone, line 3: wrong\nno line 4\na.zone, line 5: wrong"
        );
    }
}
