//! Numbers in the texts of alerts, in the form in which the status page shows its own.

use std::fmt::Display;

/// A number with its noun: `1 day` or `2 days`.
pub(super) fn counted(number: impl Display, one: &str, many: &str) -> String {
    let number = number.to_string();
    let noun = if number == "1" { one } else { many };
    format!("{number} {noun}")
}

/// A size with up to three significant digits, such as `25 MB` or `1.5 GB`.
pub(super) fn size(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, "B");
    for larger in ["KB", "MB", "GB", "TB"] {
        if value >= 1023.5 {
            (value, unit) = (value / 1024.0, larger);
        }
    }

    let scale = match value {
        100.0.. => 1.0,
        10.0.. => 10.0,
        _ => 100.0,
    };
    format!("{} {unit}", (value * scale).round() / scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_as_people_write_them() {
        let days = [0, 1, 11].map(|number| counted(number, "day", "days"));
        assert_eq!(days, ["0 days", "1 day", "11 days"]);

        let sizes = [1, 25 << 20, 100_000_000, 3 << 29].map(size);
        assert_eq!(sizes, ["1 B", "25 MB", "95.4 MB", "1.5 GB"]);
    }
}
