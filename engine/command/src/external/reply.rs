//! Replies with the result of an external operation.

use super::Output;
use crate::paged::stream_elements;
use crate::{Ctx, Outcome};
use dovetail_dataset::value::Item;
use dovetail_dataset::value::pieces::Element;
use dovetail_resp::Reply;

/// Replies with `output`: with its count, or with its elements. `write_header` begins the reply for their number, and
/// `write_element` writes each. Errors name the key `name`.
///
/// # Errors
/// Those of [`stream_elements`].
pub fn reply(
    ctx: &mut Ctx<'_>,
    name: &[u8],
    output: Output,
    write_header: &dyn Fn(&mut Reply<'_>, usize),
    write_element: &(impl Fn(&mut Reply<'_>, Element<'_>) + Clone + 'static),
) -> Outcome {
    match output {
        Output::Count(count) => ctx.reply.unsigned(count),
        Output::Few(members) => {
            write_header(&mut ctx.reply, members.len());
            for (member, score) in &members {
                let element = Element {
                    name: Item::Bytes(member),
                    value: &[],
                    score: *score,
                };
                write_element(&mut ctx.reply, element);
            }
        }
        Output::Listed(elements) => {
            let _always_replied =
                stream_elements(ctx, name, elements, write_header, write_element)?;
        }
        Output::Paged(_) => unreachable!("the plan of a reply builds no value"),
    }
    Ok(())
}
