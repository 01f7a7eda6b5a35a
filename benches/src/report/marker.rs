//! The markers on the lines of a chart, which tell the lines apart without their colours.

use super::canvas::{Canvas, Colour, PAPER, Point};

/// The radius of a round marker, and the width of the border of a hollow one, in pixels.
const RADIUS: f64 = 3.7;
const BORDER: f64 = 1.3;
/// The width of a column that has markers in it.
pub(super) const COLUMN: f64 = 16.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Circle,
    Square,
    Diamond,
    /// The triangles, by the direction in which they point.
    Up,
    Down,
    Left,
    Right,
    Plus,
    Cross,
    Star,
    Hourglass,
    Bowtie,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fill {
    Solid,
    Hollow,
    /// Hollow, with a dot in the middle.
    Dot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker(pub(super) Shape, pub(super) Fill);

impl Shape {
    /// The corners, in multiples of the radius. A circle has none.
    pub(super) fn corners(self) -> Vec<Point> {
        const TIP: &[Point] = &[(0.0, -1.35)];
        const ARM: &[Point] = &[(-0.33, -1.3), (0.33, -1.3), (0.33, -0.33)];
        const WING: &[Point] = &[(-1.0, -1.1), (1.0, -1.1), (0.12, 0.0)];

        // A part of the outline, how often it repeats around the centre, and the angle of the first part.
        let (part, times, degrees): (&[Point], u32, f64) = match self {
            Self::Circle => return Vec::new(),
            Self::Square => (&[(0.88, 0.88)], 4, 0.0),
            Self::Diamond => (&[(0.0, -1.25)], 4, 0.0),
            Self::Up => (TIP, 3, 0.0),
            Self::Right => (TIP, 3, 90.0),
            Self::Down => (TIP, 3, 180.0),
            Self::Left => (TIP, 3, 270.0),
            Self::Plus => (ARM, 4, 0.0),
            Self::Cross => (ARM, 4, 45.0),
            Self::Star => (&[(0.0, -1.5), (0.38, -0.52)], 5, 0.0),
            Self::Hourglass => (WING, 2, 0.0),
            Self::Bowtie => (WING, 2, 90.0),
        };
        let turned = |turn: u32| {
            let angle = degrees + 360.0 * f64::from(turn) / f64::from(times);
            let (sin, cos) = angle.to_radians().sin_cos();
            part.iter()
                .map(move |(x, y)| (x * cos - y * sin, x * sin + y * cos))
        };
        (0..times).flat_map(turned).collect()
    }
}

impl Marker {
    pub(super) fn draw(self, canvas: &Canvas<'_>, centre: Point, colour: Colour) {
        let Self(shape, fill) = self;
        let corners = shape.corners();
        let radius = if fill == Fill::Dot {
            1.2 * RADIUS
        } else {
            RADIUS
        };

        match (shape, fill) {
            (Shape::Circle, Fill::Solid) => canvas.disc(centre, radius, colour),
            (Shape::Circle, _) => {
                canvas.disc(centre, radius + BORDER / 2.0, colour);
                canvas.disc(centre, radius - BORDER / 2.0, PAPER);
            }
            (_, Fill::Solid) => canvas.polygon(centre, &corners, radius, colour),
            _ => {
                canvas.polygon(centre, &corners, radius, PAPER);
                // The border passes its first corner again, so that all corners are joined.
                let around = corners.iter().chain(&corners[..2]);
                let border = around.map(|(x, y)| (centre.0 + radius * x, centre.1 + radius * y));
                canvas.line(&Vec::from_iter(border), colour, BORDER);
            }
        }
        if fill == Fill::Dot {
            canvas.disc(centre, BORDER, colour);
        }
    }
}
