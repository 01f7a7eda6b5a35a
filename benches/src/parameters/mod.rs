//! The parameters of the benchmarks. They are given with their values: `clients=1,16 keys=5M`.

mod amount;
mod choice;
mod declaration;
mod scenario;
mod value;

use anyhow::{Context as _, Result, bail, ensure};

pub(crate) use self::amount::{Amount, AmountKind};
pub(crate) use self::choice::{Choice, Names, choice};
pub(crate) use self::declaration::{Only, Parameter, Role, parameters};
pub(crate) use self::scenario::Scenario;
pub(crate) use self::value::{Millis, Value, Values};

/// Separates the ends of a range.
const RANGE: &str = "..";

/// Parameters with their values, in the order in which they were given.
pub(crate) type Parameters = Vec<(String, Vec<String>)>;

/// Parses parameters of the form `NAME=VALUE,VALUE`. A text with a space, such as a command, is not split at commas;
/// to give several such values, repeat the parameter.
pub(crate) fn parse_parameters<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Parameters> {
    let mut params = Parameters::new();
    for text in texts {
        let parts = text.split_once('=');
        let (param, list) =
            parts.with_context(|| format!("'{text}' is not of the form NAME=VALUE,VALUE"))?;
        let is_single_value = list.contains(' ');
        let values = list.split(|letter| letter == ',' && !is_single_value);
        let values: Vec<String> = values.map(str::to_owned).collect();
        ensure!(
            !values.iter().any(String::is_empty),
            "'{text}' has an empty value"
        );

        match params.iter_mut().find(|(name, _)| name == param) {
            None => params.push((param.to_owned(), values)),
            Some((_, earlier)) if is_single_value => earlier.extend(values),
            Some(_) => bail!("'{param}' is given twice: separate its values with commas"),
        }
    }
    Ok(params)
}

/// Formats parameters as `NAME=VALUE,VALUE` arguments: the inverse of [`parse_parameters`].
pub(crate) fn texts_of(params: &Parameters) -> Vec<String> {
    let mut texts = Vec::new();
    for (param, values) in params {
        let is_alone = |value: &&str| value.contains(' ');
        let (alone, listed): (Vec<_>, Vec<_>) =
            values.iter().map(String::as_str).partition(is_alone);
        texts.extend((!listed.is_empty()).then(|| format!("{param}={}", listed.join(","))));
        texts.extend(alone.iter().map(|value| format!("{param}={value}")));
    }
    texts
}

/// The values of the parameter `param`; empty if it is missing.
pub(crate) fn values_of<'a>(params: &'a Parameters, param: &str) -> &'a [String] {
    let found = params.iter().find(|(known, _)| known == param);
    found.map_or(&[], |(_, values)| values)
}

pub(crate) fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

/// Whether `name` can be the name of a server or a backend: it has only letters, digits, `-`, `_` and `.`.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    !name.is_empty() && name.chars().all(is_plain)
}

/// The whole part of `value`. Values outside the range of the result give its nearest end.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
pub(crate) fn rounded_down(value: f64) -> u32 {
    value as u32
}

/// The number in a text such as `16`, `0.5`, `5M` or `1G`. Units are powers of a thousand.
pub(crate) fn number(text: &str) -> Option<f64> {
    let (digits, factor) = match text.chars().last()? {
        'k' | 'K' => (&text[..text.len() - 1], 1e3),
        'm' | 'M' => (&text[..text.len() - 1], 1e6),
        'g' | 'G' => (&text[..text.len() - 1], 1e9),
        _ => (text, 1.0),
    };
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    Some(digits.parse::<f64>().ok()? * factor)
}

/// The two ends of a range such as `100..4k`.
pub(crate) fn range(text: &str) -> Option<[f64; 2]> {
    let (least, most) = text.split_once(RANGE)?;
    Some([number(least)?, number(most)?])
}

/// The seconds in a text such as `30s`, `10min`, `1.5h` or `2d`, if they are a whole number above 0.
pub(crate) fn seconds(text: &str) -> Option<u32> {
    let mut units = [("s", 1.0), ("min", 60.0), ("h", 3600.0), ("d", 86_400.0)].into_iter();
    let value = units
        .find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor))?;
    whole(value)
        .map(rounded_down)
        .filter(|&seconds| seconds > 0)
}

/// The nearest whole number, if only a rounding error is between them: `1.1k` may not come out as exactly 1100.
pub(crate) fn whole(value: f64) -> Option<f64> {
    ((value - value.round()).abs() < 1e-3).then(|| value.round())
}

/// Writes a number with the largest unit that divides it, so that equal numbers are equal texts.
pub(crate) fn with_unit(value: f64) -> String {
    let mut units = [(1e9, "G"), (1e6, "M"), (1e3, "k")].into_iter();
    let unit = units.find(|(factor, _)| value > 0.0 && value % factor == 0.0);
    let (factor, unit) = unit.unwrap_or((1.0, ""));
    format!("{}{unit}", value / factor)
}

/// Parses a scenario from a text such as `clients=1 keys=5`.
#[cfg(test)]
pub(crate) fn scenario(text: &str) -> Scenario {
    Scenario::from(text.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn commands_keep_their_commas_and_may_repeat_a_parameter() {
        let texts = ["a=1,2", "a=EVAL x,y 0", "live=b=c:1"];
        let params = parse_parameters(texts).unwrap();
        assert_eq!(values_of(&params, "a"), ["1", "2", "EVAL x,y 0"]);
        assert_eq!(texts_of(&params), texts);
    }

    #[test]
    fn numbers_may_have_units_and_duplicates_are_dropped() {
        let checked = |param: Parameter, list: &'static str| {
            param.checked(&param.with_default(list).default_values())
        };
        let keys = Parameter::<u32>::new("keys", "1", "").untyped();
        assert_eq!(
            checked(keys, "5000000,5M,1.1k,1024").unwrap(),
            ["5M", "1100", "1024"]
        );
        for wrong in ["0", "0.5", "5G", "infinite"] {
            assert!(checked(keys, wrong).is_err(), "{wrong}");
        }
        assert!(checked(keys.with_role(Role::Setting), "1,2").is_err());
    }

    #[test]
    fn ranges_are_checked_and_have_one_spelling() {
        let bytes = Parameter::<crate::load::ValueSizes>::new("bytes", "1", "");
        let values = owned(&["100..4000", "0.1k..4k", "7..7", "16"]);
        assert_eq!(bytes.checked(&values).unwrap(), ["100..4k", "7", "16"]);

        for wrong in [
            "4k..100", "1..", "..1", "1..600M", "0.5..2", "1...4", "1..2..3",
        ] {
            let error = bytes.checked(&owned(&[wrong])).unwrap_err().to_string();
            assert!(error.starts_with(&format!("bytes={wrong} ")), "{error}");
        }
    }

    #[test]
    fn range_is_named_in_tables_and_sentences() {
        let scenario = scenario("workload=../set bytes=100..4k");
        assert_eq!(scenario.short_name(), "../set, bytes 100..4k");
        let bytes = Parameter::<&str>::new("bytes", "1", "");
        assert_eq!(scenario.in_words(bytes), "100 to 4k");
    }

    #[test]
    fn only_amounts_are_named_after_their_parameter() {
        let scenario = scenario("policy=2q a=1% b=64mb c=2tb d=5k trace=5.csv");
        assert_eq!(
            scenario.short_name(),
            "2q, a 1%, b 64mb, c 2tb, d 5k, 5.csv"
        );
    }

    #[test]
    fn parameter_is_read_as_its_type() {
        let scenario = scenario("a=1.5 b=20G c=yes");
        let seconds = Parameter::<Duration>::new("a", "1", "");
        let millis = Parameter::<Option<Millis>>::new("a", "", "");
        assert_eq!(scenario.get(seconds), Duration::from_millis(1500));
        assert_eq!(scenario.get(millis), Some(Duration::from_micros(1500)));
        assert_eq!(
            scenario.get(Parameter::<u64>::new("b", "1", "")),
            20_000_000_000
        );
        assert!(scenario.get(Parameter::switch("c", "")));
    }

    #[test]
    fn missing_parameter_is_absent_or_has_its_default() {
        let scenario = Scenario::default();
        assert_eq!(scenario.get(Parameter::<u32>::new("a", "2k,3k", "")), 2000);
        assert_eq!(
            scenario.get(Parameter::<Option<u32>>::new("a", "2k", "")),
            None
        );
        assert!(!scenario.get(Parameter::switch("a", "")));
    }

    #[test]
    fn only_percentages_take_a_percent_sign() {
        let values = owned(&["10%", "10", "0.5%"]);
        let share = Parameter::<f64>::new("share", "1", "");
        assert_eq!(
            share.percent_within(0.1, 100.0).checked(&values).unwrap(),
            ["10", "0.5"]
        );
        assert!(share.within(0.1, 100.0).checked(&values).is_err());

        let error = Parameter::count_or_percent("warm-up", "").checked(&owned(&["100%"]));
        assert_eq!(
            error.unwrap_err().to_string(),
            "warm-up=100% leaves nothing to measure: choose less than 100%"
        );
    }

    #[test]
    fn choice_is_read_as_its_variant_and_conditions_name_variants() {
        choice! {
            enum Size { Small = "small", VeryLarge = "XL", }
        }
        const SIZE: Parameter<Size> = Parameter::new("size", "all", "");
        assert_eq!(SIZE.default_values(), ["small", "XL"]);
        assert_eq!(SIZE.checked(&owned(&["xl"])).unwrap(), ["XL"]);
        assert_eq!(scenario("size=XL").get(SIZE), Size::VeryLarge);

        let only = Only::With(SIZE.name, &[Size::VeryLarge]);
        let need = only.need(&parse_parameters(["size=small"]).unwrap());
        assert_eq!(need.as_deref(), Some("size=XL"));
    }
}
