//! LOLWUT: a random drawing and the version.

use super::row;
use crate::ctx::{ServerCtx, ServerSpec};
use dovetail_base::rng::Rng;
use dovetail_command::Outcome;
use dovetail_command::options::{integer, is};
use dovetail_command::rows::FAST_READ;
use dovetail_resp::Args;

pub(crate) const SPECS: &[ServerSpec] = &[row("lolwut", -1, "5.0.0", FAST_READ, lolwut).doc(
    "[VERSION version]",
    "Draws a picture and shows the version.",
)];

/// Columns of the drawing.
const WIDTH: usize = 64;
/// The height of one dovetail joint in the drawing, in rows.
const HEIGHT: usize = 5;
/// Joints drawn, one below the other.
const JOINTS: usize = 3;

/// The arguments that control the drawings of Redis are ignored.
fn lolwut(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if let (Some(option), Some(version)) = (args.try_get(1), args.try_get(2))
        && is(option, "version")
    {
        integer(version)?;
    }
    let version = ctx.config.process.redis_version;
    let text = format!("{}Redis ver. {version}\n", drawing(ctx.rng));
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// Draws boards joined by dovetails of random widths.
fn drawing(rng: &mut Rng) -> String {
    let mut text = String::from("\n");
    for _ in 0..JOINTS {
        let edges = edges(rng);
        for row in 0..HEIGHT {
            text.push_str("  ");
            text.extend((0..WIDTH).map(|column| wood(&edges, row, column)));
            text.push('\n');
        }
    }
    text.push_str("\n  Dovetailed boards hold without glue.\n\n");
    text
}

/// Picks random columns for the slanted edges of one dovetail joint, measured on its middle row.
fn edges(rng: &mut Rng) -> Vec<usize> {
    let mut edges = Vec::new();
    let mut column = 0;
    loop {
        column += 7 + usize::try_from(rng.below(6)).unwrap_or(0);
        if column + HEIGHT >= WIDTH {
            return edges;
        }
        debug_assert!(
            edges.last().is_none_or(|last| last + HEIGHT < column),
            "two slanted edges would cross"
        );
        edges.push(column);
    }
}

/// The character to draw at `row` and `column` of a joint: a slanted edge, or the filling of one of the two boards.
fn wood(edges: &[usize], row: usize, column: usize) -> char {
    let mut is_tail = true;
    for (index, edge) in edges.iter().enumerate() {
        // The edges of a tail lean outwards, alternating to the right and to the left.
        let leans_right = index % 2 == 0;
        let lean = if leans_right { row } else { HEIGHT - 1 - row };
        let edge_column = edge + lean - HEIGHT / 2;
        if column == edge_column {
            return if leans_right { '\\' } else { '/' };
        }
        if column > edge_column {
            is_tail = !is_tail;
        }
    }
    if is_tail { '=' } else { '.' }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drawings_differ_and_have_the_right_size() {
        let one = drawing(&mut Rng::new(1));
        let other = drawing(&mut Rng::new(2));
        assert_ne!(one, other);
        assert_eq!(
            one.lines().filter(|line| line.len() == WIDTH + 2).count(),
            JOINTS * HEIGHT
        );
    }
}
