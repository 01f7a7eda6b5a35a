//! Converts the SVG of a [`Figure`](super::canvas::Figure) to a PDF file with embedded fonts.
//!
//! This is not a general converter. It knows the six elements that plotters writes, and fails on any other.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, anyhow, bail};
use pdf_writer::types::{CidFontType, FontFlags, LineJoinStyle, SystemInfo, UnicodeCmap};
use pdf_writer::{Content, Name, Pdf, Rect, Ref, Str, TextStr};
use roxmltree::{Document, Node};
use subsetter::GlyphRemapper;
use xxhash_rust::xxh3::xxh3_64;

use super::canvas::{Font, MARGIN};
use super::chart::HALF;

/// A figure of [`HALF`] is 240 points wide, which fits a column of the ACM and IEEE templates.
const POINTS_PER_PIXEL: f64 = 240.0 / (HALF + 2.0 * MARGIN);
/// The width of both columns in these templates, in points. Wider figures are scaled down to it.
const MAX_WIDTH: f32 = 504.0;
/// The height of a lower-case letter, as a multiple of the font size.
const X_HEIGHT: f32 = 0.54;
/// PDF measures glyphs in thousandths of the font size.
const GLYPH_UNITS: f32 = 1000.0;
/// Says that the codes in a text are glyph numbers.
const IDENTITY: SystemInfo<'_> = SystemInfo {
    registry: Str(b"Adobe"),
    ordering: Str(b"Identity"),
    supplement: 0,
};

/// The PDF file that shows the same as an SVG file from the canvas.
pub(super) fn from_svg(svg: &str) -> Result<Vec<u8>> {
    let document = Document::parse(svg)?;
    let root = document.root_element();
    let [left, top, width, height] = numbers(root, "viewBox")?[..] else {
        bail!("the figure has no size");
    };
    #[expect(clippy::cast_possible_truncation, reason = "PDF has no more precision")]
    let scale = (POINTS_PER_PIXEL as f32 * number(root, "width")?).min(MAX_WIDTH) / width;
    let mut page = Page {
        content: Content::new(),
        fonts: BTreeMap::new(),
    };
    // The vertical axis points down in SVG, and up in PDF.
    page.content
        .transform([
            scale,
            0.0,
            0.0,
            -scale,
            -scale * left,
            scale * (top + height),
        ])
        .set_line_join(LineJoinStyle::RoundJoin);
    for element in root.children().filter(Node::is_element) {
        page.draw(element)?;
    }

    let title = root.attribute("aria-label").unwrap_or_default();
    let size = Rect::new(0.0, 0.0, scale * width, scale * height);
    page.into_file(title, size)
}

/// The drawing operations so far, and the letters that they use of each font.
struct Page {
    content: Content,
    fonts: BTreeMap<Font, Subset>,
}

impl Page {
    fn draw(&mut self, element: Node<'_, '_>) -> Result<()> {
        let get = |name| number(element, name);
        let fill = colour(element, "fill");
        let stroke = colour(element, "stroke");
        if let Some([red, green, blue]) = fill {
            self.content.set_fill_rgb(red, green, blue);
        }
        if let Some([red, green, blue]) = stroke {
            self.content.set_stroke_rgb(red, green, blue);
            self.content.set_line_width(get("stroke-width")?);
        }

        match element.tag_name().name() {
            "text" => return self.text(element),
            "line" => self.path(&[get("x1")?, get("y1")?, get("x2")?, get("y2")?]),
            "polyline" | "polygon" => self.path(&numbers(element, "points")?),
            "circle" => self.circle(get("cx")?, get("cy")?, get("r")?),
            "rect" => {
                self.content
                    .rect(get("x")?, get("y")?, get("width")?, get("height")?);
            }
            other => bail!("<{other}> cannot be converted to PDF"),
        }

        // An element of plotters is either filled or stroked.
        match fill {
            Some(_) => self.content.fill_nonzero(),
            None => self.content.stroke(),
        };
        Ok(())
    }

    fn path(&mut self, coordinates: &[f32]) {
        for (index, &[x, y]) in coordinates.as_chunks().0.iter().enumerate() {
            match index {
                0 => self.content.move_to(x, y),
                _ => self.content.line_to(x, y),
            };
        }
    }

    /// PDF has no circles, so this adds a Bezier curve for each quarter.
    fn circle(&mut self, x: f32, y: f32, radius: f32) {
        let handle = 0.5523 * radius;
        let (left, right, top, bottom) = (x - radius, x + radius, y - radius, y + radius);
        self.content
            .move_to(right, y)
            .cubic_to(right, y + handle, x + handle, bottom, x, bottom)
            .cubic_to(x - handle, bottom, left, y + handle, left, y)
            .cubic_to(left, y - handle, x - handle, top, x, top)
            .cubic_to(x + handle, top, right, y - handle, right, y);
    }

    fn text(&mut self, element: Node<'_, '_>) -> Result<()> {
        let text = element.text().unwrap_or_default();
        let font = match element.attribute("font-weight") {
            Some("bold") => Font::Bold,
            _ => Font::Regular,
        };
        let size = number(element, "font-size")?;

        let width: f32 = text.chars().map(|letter| size * font.advance(letter)).sum();
        let back = match element.attribute("text-anchor") {
            Some("middle") => width / 2.0,
            Some("end") => width,
            _ => 0.0,
        };
        let offset = element.attribute("dy").unwrap_or("0em");
        let down = match offset.strip_suffix("ex") {
            Some(heights) => size * X_HEIGHT * heights.parse::<f32>()?,
            None => size * offset.trim_end_matches("em").parse::<f32>()?,
        };

        let (x, y) = (number(element, "x")?, number(element, "y")?);
        let matrix = match element.attribute("transform") {
            None => [1.0, 0.0, 0.0, -1.0, x - back, y + down],
            Some(turn) if turn.starts_with("rotate(270") => {
                [0.0, -1.0, -1.0, 0.0, x + down, y + back]
            }
            Some(other) => bail!("{other} cannot be converted to PDF"),
        };

        let subset = self.fonts.entry(font).or_default();
        let codes = text.chars().map(|letter| subset.code(font, letter));
        let codes = Vec::from_iter(codes.flat_map(u16::to_be_bytes));
        self.content
            .begin_text()
            .set_font(Name(name_of(font).as_bytes()), size)
            .set_text_matrix(matrix)
            .show(Str(&codes))
            .end_text();
        Ok(())
    }

    fn into_file(self, title: &str, size: Rect) -> Result<Vec<u8>> {
        let mut pdf = Pdf::new();
        // pdfTeX warns about figures of a version above 1.5.
        pdf.set_version(1, 4);
        let mut ids = Ref::new(1);
        let [catalog, pages, page, content, info] = std::array::from_fn(|_| ids.bump());
        pdf.catalog(catalog).pages(pages);
        pdf.pages(pages).kids([page]).count(1);
        pdf.stream(content, &self.content.finish());
        pdf.document_info(info)
            .title(TextStr(title))
            .creator(TextStr("dovetail-bench"));

        let mut fonts = Vec::new();
        for (font, subset) in self.fonts {
            let id = subset.embed(font, &mut pdf, &mut ids)?;
            fonts.push((Name(name_of(font).as_bytes()), id));
        }
        pdf.page(page)
            .parent(pages)
            .media_box(size)
            .contents(content)
            .resources()
            .fonts()
            .pairs(fonts);
        Ok(pdf.finish())
    }
}

/// The glyphs of a font that a page uses.
#[derive(Default)]
struct Subset {
    glyphs: GlyphRemapper,
    /// The letter of each glyph, by the number that the glyph has in the subset.
    letters: BTreeMap<u16, char>,
}

impl Subset {
    /// Adds a letter, and returns its code in a text.
    fn code(&mut self, font: Font, letter: char) -> u16 {
        let code = self.glyphs.remap(font.glyph(letter).0);
        self.letters.insert(code, letter);
        code
    }

    /// Writes the objects of a composite font (ISO 32000-1, section 9.7), and returns the one that a page refers to.
    fn embed(&self, font: Font, pdf: &mut Pdf, ids: &mut Ref) -> Result<Ref> {
        let [composite, glyphs, descriptor, file, unicode] = std::array::from_fn(|_| ids.bump());
        let data = subsetter::subset(font.data(), 0, &self.glyphs)
            .map_err(|error| anyhow!("embedding a font: {error}"))?;
        pdf.stream(file, &data)
            .pair(Name(b"Length1"), i32::try_from(data.len())?);

        // Different subsets need different tags, because one paper includes many figures.
        let hash = xxh3_64(&data).to_be_bytes();
        let tag = String::from_iter(hash[..6].iter().map(|byte| char::from(b'A' + byte % 26)));
        let name = format!("{tag}+{}", name_of(font));
        let name = Name(name.as_bytes());
        pdf.type0_font(composite)
            .base_font(name)
            .encoding_predefined(Name(b"Identity-H"))
            .descendant_font(glyphs)
            .to_unicode(unicode);

        let mut cid_font = pdf.cid_font(glyphs);
        cid_font
            .subtype(CidFontType::Type2)
            .base_font(name)
            .system_info(IDENTITY)
            .font_descriptor(descriptor)
            .cid_to_gid_map_predefined(Name(b"Identity"));
        let mut widths = cid_font.widths();
        let mut letters = UnicodeCmap::new(Name(b"Letters"), IDENTITY);
        for (&code, &letter) in &self.letters {
            widths.consecutive(code, [GLYPH_UNITS * font.advance(letter)]);
            letters.pair(code, letter);
        }
        drop(widths);
        drop(cid_font);
        pdf.cmap(unicode, &letters.finish());

        let face = font.face();
        let scaled = |units: i16| GLYPH_UNITS * f32::from(units) / f32::from(face.units_per_em());
        let bounds = face.global_bounding_box();
        let [left, bottom, right, top] =
            [bounds.x_min, bounds.y_min, bounds.x_max, bounds.y_max].map(scaled);
        pdf.font_descriptor(descriptor)
            .name(name)
            .flags(FontFlags::SYMBOLIC)
            .bbox(Rect::new(left, bottom, right, top))
            .italic_angle(0.0)
            .ascent(scaled(face.ascender()))
            .descent(scaled(face.descender()))
            .cap_height(scaled(face.capital_height().unwrap_or(face.ascender())))
            // The entry is required, but viewers only use it to replace a font that is not embedded.
            .stem_v(80.0)
            .font_file2(file);
        Ok(composite)
    }
}

fn name_of(font: Font) -> &'static str {
    match font {
        Font::Regular => "DejaVuSansCondensed",
        Font::Bold => "DejaVuSansCondensed-Bold",
    }
}

fn attribute<'a>(element: Node<'a, '_>, name: &str) -> Result<&'a str> {
    let missing = || format!("<{}> has no {name}", element.tag_name().name());
    element.attribute(name).with_context(missing)
}

fn number(element: Node<'_, '_>, name: &str) -> Result<f32> {
    Ok(attribute(element, name)?.parse()?)
}

fn numbers(element: Node<'_, '_>, name: &str) -> Result<Vec<f32>> {
    let words = attribute(element, name)?.split_terminator([' ', ',']);
    Ok(words.map(str::parse).collect::<Result<_, _>>()?)
}

/// The red, green and blue of a colour such as `#0072B2`; `None` for `none`.
fn colour(element: Node<'_, '_>, name: &str) -> Option<[f32; 3]> {
    let digits = element.attribute(name)?.strip_prefix('#')?;
    let [_, channels @ ..] = u32::from_str_radix(digits, 16).ok()?.to_be_bytes();
    Some(channels.map(|channel| f32::from(channel) / 255.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::canvas::{Figure, INK};

    fn svg(width: f64) -> String {
        let figure = Figure::draw("title", (width, 100.0), |canvas| {
            canvas.paragraph(&["5 us".to_owned()], 0.0, Font::Regular, INK);
            canvas.paragraph(&["bold".to_owned()], 20.0, Font::Bold, INK);
            canvas.line(&[(1.0, 2.0), (3.0, 4.0)], INK, 1.0);
        });
        figure.file()
    }

    fn converted(svg: &str) -> String {
        String::from_utf8_lossy(&from_svg(svg).unwrap()).into_owned()
    }

    #[test]
    fn file_embeds_a_small_subset_of_each_font() {
        let pdf = converted(&svg(400.0));
        assert!(pdf.starts_with("%PDF-1.4") && pdf.len() < 50_000);
        assert_eq!(pdf.matches("/Subtype /Type0").count(), 2);
        assert_eq!(pdf.matches("/FontFile2").count(), 2);
        assert!(pdf.contains("<00B5>"), "the text cannot be searched");
        assert!(pdf.contains("10 20 m\n30 40 l\nS"), "the line is missing");
    }

    #[test]
    fn page_fits_one_column_or_two() {
        for (pixels, points) in [(400.0, 240.0), (900.0, 504.0)] {
            let pdf = converted(&svg(pixels));
            let (_, size) = pdf.split_once("/MediaBox [0 0 ").unwrap();
            let width: f32 = size.split(' ').next().unwrap().parse().unwrap();
            assert!((width - points).abs() < 0.01, "{width}");
        }
    }

    #[test]
    fn unknown_element_is_an_error_and_is_not_left_out() {
        let error = from_svg(&svg(400.0).replace("<polyline", "<path")).unwrap_err();
        assert_eq!(error.to_string(), "<path> cannot be converted to PDF");
    }
}
