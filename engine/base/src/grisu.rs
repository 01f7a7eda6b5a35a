//! The digits that the algorithm Grisu2 gives for a double. They identify it, but are not always the fewest or the nearest.
//!
//! Redis keeps some elements of arrays as doubles, and only these digits restore the text that its client has sent.
//! Source: Florian Loitsch, "Printing floating-point numbers quickly and accurately with integers", 2010.

use crate::double::parts;
use crate::long_double::LongDouble;

/// The highest binary exponent of a scaled number. The lowest one is 28 less.
const EXPONENT_MAX: i32 = -32;

/// A power of ten, and the nearest number of the form `mantissa * 2^exponent`. The paper calls it a cached power.
struct Scale {
    power: i32,
    mantissa: u64,
    exponent: i32,
}

/// The power of ten that scales a mantissa of 64 bits with this binary `exponent`. As in Redis, it is the first
/// one that fits among every eighth.
fn scale_for(exponent: i32) -> Scale {
    let guess = -(exponent + 87) * 30_103 / 100_000;
    let mut power = (guess + 348) / 8 * 8 - 348;
    loop {
        let scale = LongDouble::parse(format!("1e{power}").as_bytes());
        let (mantissa, binary) = scale.expect("80 bits have a wider range").parts();
        match exponent + binary + 64 {
            scaled if scaled < EXPONENT_MAX - 28 => power += 8,
            scaled if scaled > EXPONENT_MAX => power -= 8,
            _ => {
                return Scale {
                    power,
                    mantissa,
                    exponent: binary,
                };
            }
        }
    }
}

/// The digits of a finite `value` that is not zero, as an integer, and the power of ten of the last one.
pub(crate) fn digits(value: f64) -> (u64, i32) {
    let (mantissa, exponent) = parts(value);
    // In quarters of the last bit, the neighbours are 4 away. Below a power of two, the lower one is nearer.
    let below = if mantissa == 1 << 52 { 1 } else { 2 };
    let shift = (4 * mantissa + 2).leading_zeros();
    let exponent = exponent - 2 - shift.cast_signed();
    let scale = scale_for(exponent);
    let scaled = |quarters: u64| {
        (u128::from(quarters << shift) * u128::from(scale.mantissa) + (1 << 63)) >> 64
    };

    // Any number from `low` to `high` is read as `value`, whatever the scaling has lost.
    let low = scaled(4 * mantissa - below) + 1;
    let mut high = scaled(4 * mantissa + 2) - 1;
    let mut width = high - low;
    let mut to_value = high - scaled(4 * mantissa);
    // The scaled numbers are in fixed point, and this is their 1.
    let one = 1_u128 << (exponent + scale.exponent + 64).unsigned_abs();

    // Cuts `high` behind more and more digits, until what is cut off lies within the interval.
    // `unit` is the value of the last digit that is kept: `one` times ten to the power of `place`.
    let mut place = 9;
    let mut unit = one * 1_000_000_000;
    while high % unit > width || (place < 0 && high % unit == width) {
        if place > 0 {
            unit /= 10;
        } else {
            // Dividing `unit` further would not be exact, so scale the other numbers up instead.
            high *= 10;
            width *= 10;
            to_value *= 10;
        }
        place -= 1;
    }

    let mut digits = high / unit;
    let mut rest = high % unit;
    // Lowers the last digit while that comes nearer to the value.
    while rest < to_value && width - rest >= unit && 2 * rest + unit < 2 * to_value {
        digits -= 1;
        rest += unit;
    }

    let digits = u64::try_from(digits).expect("there are at most 18 digits");
    (digits, place - scale.power)
}

#[cfg(test)]
mod tests {
    use crate::double::DoubleText;

    #[test]
    fn doubles_have_the_digits_that_redis_gives_them() {
        let texts = "2.5 -0.125 80.19 169588355736389.62 144.59158325195313 231431630753667.37 458.84918454092667 \
            250.22700891233399 1.1826753049155355e+7 1e+20 5e-324 1.7976931348623157e+308 -0 100";
        for text in texts.split(' ') {
            let found = DoubleText::by_grisu2(text.parse().unwrap());
            assert_eq!(String::from_utf8_lossy(found.as_bytes()), text);
        }
    }
}
