//! The scenarios in the titles of figures. A title names a trace or another file, but never shows its path.

use crate::parameters::Scenario;

/// The parameters whose values can be paths.
const FILES: &str = "trace traces workload rdb data queries";
/// The extensions that only tell a format. Others belong to the name, as in `cluster52.0`.
const EXTENSIONS: &str = "zst gz bin csv tsv txt log lis lcs dvt sort vscsi vscsitrace oracleGeneral rdb npy fvecs bvecs";

/// The scenario with names in place of its paths. `all` has the scenarios from which a reader must tell it.
pub(super) fn without_paths<'a>(
    scenario: &Scenario,
    all: impl Iterator<Item = &'a Scenario> + Clone,
) -> Scenario {
    let mut titled = scenario.clone();
    for (param, value) in &mut titled.0 {
        let is_command = param == "workload" && value.contains(' ');
        if is_command || !FILES.split(' ').any(|name| name == param) || name_of(value) == value {
            continue;
        }
        let others = all.clone().filter_map(|other| other.given(param));
        let namesakes = others.filter(|other| other != value && name_of(other) == name_of(value));
        *value = name_among(value, &Vec::from_iter(namesakes));
    }
    titled
}

/// The name of a file without its folder and its format.
fn name_of(path: &str) -> &str {
    let mut parts = path.rsplit('/');
    let mut name = parts.find(|part| !part.is_empty()).unwrap_or(path);
    while let Some((stem, extension)) = name.rsplit_once('.')
        && !stem.is_empty()
        && EXTENSIONS
            .split(' ')
            .any(|known| known.eq_ignore_ascii_case(extension))
    {
        name = stem;
    }
    name
}

/// The name of a file, followed by the parts of its path that tell it from other files of that name.
fn name_among(path: &str, namesakes: &[&str]) -> String {
    let is_telling = |part: &&str| {
        let lacks_it = |other: &&str| other.split(['/', '.']).all(|known| known != *part);
        !part.is_empty() && namesakes.iter().any(lacks_it)
    };
    let telling = Vec::from_iter(path.split(['/', '.']).filter(is_telling));
    if telling.is_empty() {
        return name_of(path).to_owned();
    }
    format!("{} ({})", name_of(path), telling.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::scenario;

    #[test]
    fn files_are_named_without_their_paths_and_stay_distinct() {
        let cases = [
            ("trace=/data/w01.oracleGeneral.bin.zst", "w01"),
            ("trace=../cluster52.0", "cluster52.0"),
            ("trace=/data/monday/keys.csv", "keys (monday)"),
            ("trace=/data/friday/keys.csv", "keys (friday)"),
            ("workload=./monitor.txt clients=4", "monitor, clients 4"),
            ("trace=web12", "web12"),
        ];
        let all = cases.map(|(text, _)| scenario(text));
        for (one, (_, expected)) in all.iter().zip(cases) {
            assert_eq!(without_paths(one, all.iter()).short_name(), expected);
        }
    }
}
