//! Dates in UTC, and their texts as `strftime` and `strptime` of C have them in English.

use super::value::truncated;

/// The seconds of a day.
pub(super) const DAY: i64 = 86_400;
/// A time must be less than this many seconds from 1970, so that no computation overflows.
const TIME_MAX: f64 = 6e16;
/// The longest text of a date.
const TEXT_MAX: usize = 1023;
const WEEKDAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// A moment, with its day in the calendar.
#[derive(Clone, Copy, Debug)]
pub(super) struct Date {
    /// Seconds since 1970.
    pub(super) time: i64,
    pub(super) year: i64,
    /// From 1.
    pub(super) month: i64,
    /// From 1.
    pub(super) day: i64,
}

/// The days from 1970 to a date. `day` may lie outside the month.
pub(super) const fn days(year: i64, month: i64, day: i64) -> i64 {
    // Years begin in March here, so that the leap day is their last.
    let year = if month <= 2 { year - 1 } else { year };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    year * 365 + leap_days + (153 * ((month + 9) % 12) + 2) / 5 + day - 719_469
}

impl Date {
    /// The date of a Unix time, unless that is out of range.
    pub(super) fn at(seconds: f64) -> Option<Self> {
        (seconds.abs() < TIME_MAX).then(|| Self::of(truncated(seconds)))
    }

    /// As [`Self::at`], for a time that is in range.
    fn of(time: i64) -> Self {
        let today = time.div_euclid(DAY);
        // 400 years have 146,097 days. The guess is never too early.
        let mut year = 1971 + (today * 400).div_euclid(146_097);
        while days(year, 1, 1) > today {
            year -= 1;
        }
        let has_begun = |month: &i64| days(year, *month, 1) <= today;
        let month = (1..=12).rfind(has_begun).unwrap_or(1);
        let day = today - days(year, month, 0);
        Self {
            time,
            year,
            month,
            day,
        }
    }

    /// Sunday is 0.
    pub(super) const fn weekday(self) -> i64 {
        (self.time.div_euclid(DAY) + 4).rem_euclid(7)
    }

    /// From 0.
    pub(super) const fn day_of_year(self) -> i64 {
        self.time.div_euclid(DAY) - days(self.year, 1, 1)
    }

    /// The number that `%letter` stands for, its width, and the flag that says how it is padded.
    fn number(self, letter: u8) -> Option<(i64, usize, u8)> {
        let second = self.time.rem_euclid(DAY);
        let since_monday = (self.weekday() + 6) % 7;
        let hour = second / 3600;
        let half_day_hour = (second / 3600 + 11) % 12 + 1;
        // A week of ISO 8601 belongs to the year of its Thursday.
        let thursday = || Self::of(self.time + (3 - since_monday) * DAY);

        Some(match letter {
            b'Y' => (self.year, 1, b'0'),
            b'C' => (self.year.div_euclid(100), 2, b'0'),
            b'y' => (self.year.rem_euclid(100), 2, b'0'),
            b'm' => (self.month, 2, b'0'),
            b'd' => (self.day, 2, b'0'),
            b'e' => (self.day, 2, b'_'),
            b'j' => (self.day_of_year() + 1, 3, b'0'),
            b'H' => (hour, 2, b'0'),
            b'k' => (hour, 2, b'_'),
            b'I' => (half_day_hour, 2, b'0'),
            b'l' => (half_day_hour, 2, b'_'),
            b'M' => (second / 60 % 60, 2, b'0'),
            b'S' => (second % 60, 2, b'0'),
            b's' => (self.time, 1, b'0'),
            b'u' => (since_monday + 1, 1, b'0'),
            b'w' => (self.weekday(), 1, b'0'),
            b'U' => ((self.day_of_year() + 7 - self.weekday()) / 7, 2, b'0'),
            b'W' => ((self.day_of_year() + 7 - since_monday) / 7, 2, b'0'),
            b'V' => (thursday().day_of_year() / 7 + 1, 2, b'0'),
            b'G' => (thursday().year, 1, b'0'),
            b'g' => (thursday().year.rem_euclid(100), 2, b'0'),
            _ => return None,
        })
    }

    /// The word that `%letter` stands for.
    fn word(self, letter: u8) -> Option<&'static str> {
        let weekday = WEEKDAYS[usize::try_from(self.weekday()).ok()?];
        let month = MONTHS[usize::try_from(self.month - 1).ok()?];
        let half = usize::from(self.time.rem_euclid(DAY) >= DAY / 2);
        Some(match letter {
            b'A' => weekday,
            b'a' => &weekday[..3],
            b'B' => month,
            b'b' | b'h' => &month[..3],
            b'p' => ["AM", "PM"][half],
            b'P' => ["am", "pm"][half],
            b'z' => "+0000",
            b'Z' => "GMT",
            b'%' => "%",
            _ => return None,
        })
    }
}

/// The pattern for which `%letter` is short.
const fn spelled_out(letter: u8) -> Option<&'static [u8]> {
    Some(match letter {
        b'c' => b"%a %b %e %H:%M:%S %Y",
        b'D' | b'x' => b"%m/%d/%y",
        b'F' => b"%Y-%m-%d",
        b'T' | b'X' => b"%H:%M:%S",
        b'R' => b"%H:%M",
        b'r' => b"%I:%M:%S %p",
        b'n' => b"\n",
        b't' => b"\t",
        _ => return None,
    })
}

/// Takes the next part from `pattern`: a plain byte, or a letter after `%` with its flag, which is `%` if it has none.
fn next_part(pattern: &mut &[u8]) -> Option<(u8, Option<u8>)> {
    let (part, rest) = match *pattern {
        [b'%', flag, letter, rest @ ..] if b"-_0^EO".contains(flag) => {
            ((*letter, Some(*flag)), rest)
        }
        [b'%', letter, rest @ ..] => ((*letter, Some(b'%')), rest),
        [byte, rest @ ..] => ((*byte, None), rest),
        [] => return None,
    };
    *pattern = rest;
    Some(part)
}

/// Formats `date` like `strftime`. Returns `None` if the text is empty or too long.
pub(super) fn format(date: Date, mut pattern: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    while text.len() <= TEXT_MAX
        && let Some((letter, flag)) = next_part(&mut pattern)
    {
        let start = text.len();
        // A part without a flag is a plain byte. `spelled_out` expands shorthands such as `%F`.
        if flag.is_none() {
            text.push(letter);
        } else if let Some(inner) = spelled_out(letter) {
            text.extend(format(date, inner)?);
        } else if let Some(word) = date.word(letter) {
            text.extend(word.bytes());
        } else if let Some((number, width, usual)) = date.number(letter) {
            let digits = match flag.filter(|flag| b"-_0".contains(flag)).unwrap_or(usual) {
                b'-' => number.to_string(),
                b'_' => format!("{number:width$}"),
                _ => format!("{number:0width$}"),
            };
            text.extend(digits.bytes());
        } else {
            text.extend([b'%', letter]);
        }

        if flag == Some(b'^') {
            text[start..].make_ascii_uppercase();
        }
    }
    (1..=TEXT_MAX).contains(&text.len()).then_some(text)
}

/// The unread rest of a text, and the parts of a date that were read so far.
#[derive(Default)]
struct Reader<'t> {
    text: &'t [u8],
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    is_half_day: bool,
    is_afternoon: bool,
}

/// The time that the beginning of `text` spells. As in C, what it does not say is taken from day 0 of January 1900, and
/// a time zone changes nothing.
pub(super) fn parse(text: &[u8], pattern: &[u8]) -> Option<i64> {
    let mut read = Reader {
        text,
        year: 1900,
        month: 1,
        ..Reader::default()
    };
    read.pattern(pattern)?;
    let hour = read.hour + 12 * i64::from(read.is_half_day && read.is_afternoon);
    Some(days(read.year, read.month, read.day) * DAY + hour * 3600 + read.minute * 60 + read.second)
}

impl Reader<'_> {
    /// Reads what `pattern` describes.
    fn pattern(&mut self, mut pattern: &[u8]) -> Option<()> {
        while let Some((letter, flag)) = next_part(&mut pattern) {
            match (flag, spelled_out(letter)) {
                (None, _) if letter.is_ascii_whitespace() => {
                    self.text = self.text.trim_ascii_start()
                }
                (None, _) => self.text = self.text.strip_prefix(&[letter])?,
                (_, Some(inner)) => self.pattern(inner)?,
                _ => self.field(letter)?,
            }
        }
        Some(())
    }

    /// Parses the input for the conversion `%letter`. Returns `None` if it does not fit.
    fn field(&mut self, letter: u8) -> Option<()> {
        match letter {
            b'Y' => self.year = self.number(0, 9999)?,
            // 69 to 99 mean 1969 to 1999, and 0 to 68 mean 2000 to 2068.
            b'y' => self.year = 1969 + (self.number(0, 99)? + 31) % 100,
            b'm' => self.month = self.number(1, 12)?,
            b'b' | b'B' | b'h' => self.month = self.name(&MONTHS)? + 1,
            b'd' | b'e' => self.day = self.number(1, 31)?,
            b'j' => (self.month, self.day) = (1, self.number(1, 366)?),
            b'H' | b'k' => (self.hour, self.is_half_day) = (self.number(0, 23)?, false),
            b'I' | b'l' => (self.hour, self.is_half_day) = (self.number(1, 12)? % 12, true),
            b'p' => self.is_afternoon = self.name(&["AM", "PM"])? == 1,
            b'M' => self.minute = self.number(0, 59)?,
            b'S' => self.second = self.number(0, 61)?,
            b's' => {
                self.second = self.number(0, truncated(TIME_MAX))?;
                self.year = 1970;
                self.month = 1;
                self.day = 1;
            }
            b'a' | b'A' => _ = self.name(&WEEKDAYS)?,
            // The offset of the time zone is checked, but not applied.
            b'z' if self.name(&["Z", "+", "-"])? > 0 => {
                self.number(0, 9999)?;
                if let Some(minutes) = self.text.strip_prefix(b":") {
                    self.text = minutes;
                    self.number(0, 59)?;
                }
            }
            b'z' => {}
            b'Z' => {
                let rest = self.text.trim_ascii_start();
                let end = rest.iter().position(u8::is_ascii_whitespace);
                self.text = &rest[end.unwrap_or(rest.len())..];
            }
            b'%' => self.text = self.text.strip_prefix(b"%")?,
            _ => return None,
        }
        Some(())
    }

    /// Reads a number in a range, with no more digits than fit into it.
    fn number(&mut self, least: i64, most: i64) -> Option<i64> {
        self.text = self.text.trim_ascii_start();
        let mut number = 0;
        let mut digits = 0;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.text
            && digits <= most.ilog10()
            && number * 10 <= most
        {
            number = number * 10 + i64::from(digit - b'0');
            digits += 1;
            self.text = rest;
        }
        (digits > 0 && (least..=most).contains(&number)).then_some(number)
    }

    /// Reads one of `names` or its first three letters, in any case, and returns its position.
    fn name(&mut self, names: &[&str]) -> Option<i64> {
        let text = self.text;
        let (position, len) = (0..).zip(names).find_map(|(position, name)| {
            let is_there = |len: &usize| {
                text.get(..*len)
                    .is_some_and(|start| start.eq_ignore_ascii_case(&name.as_bytes()[..*len]))
            };
            let mut lens = [name.len(), name.len().min(3)].into_iter();
            Some((position, lens.find(is_there)?))
        })?;
        self.text = &text[len..];
        Some(position)
    }
}
