//! The JSON documents of the benchmarks, as macros so that `concat!` can put them into commands.
//!
//! `__last__` stands for the number of the key. Names and addresses contain it, because some servers store equal
//! strings only once. The documents have no spaces.

/// A user with ten fields: 182 bytes.
macro_rules! flat {
    () => {
        concat!(
            r#"{"id":123456,"name":"n__last__","email":"__last__@example.com","age":30,"active":true,"#,
            r#""score":87.25,"city":"Hamburg","phone":"+__last__","created":1767225600,"note":null}"#,
        )
    };
}

/// An order with a customer, an address, six items and three states: 1,000 bytes.
macro_rules! nested {
    () => {
        concat!(
            r#"{"id":"order-__last__","currency":"EUR","total":412.35,"paid":true,"comment":"Leave-the-parcel-with-a-neighbour.","#,
            r#""customer":{"id":123456,"name":"n__last__","email":"__last__@example.com","#,
            r#""address":{"street":"Street-__last__","city":"Berlin","zip":"10115","country":"DE"}},"items":["#,
            r#"{"sku":"A__last__","title":"Keyboard-with-cable","qty":1,"price":49.95,"stocked":true},"#,
            r#"{"sku":"B__last__","title":"Mouse-without-cable","qty":2,"price":24.5,"stocked":true},"#,
            r#"{"sku":"C__last__","title":"Monitor-of-27-inches","qty":1,"price":229.9,"stocked":false},"#,
            r#"{"sku":"D__last__","title":"Cable-of-two-metres","qty":4,"price":7.25,"stocked":true},"#,
            r#"{"sku":"E__last__","title":"Stand-for-a-laptop","qty":1,"price":34.7,"stocked":true},"#,
            r#"{"sku":"F__last__","title":"Cloth-for-screens","qty":6,"price":3.3,"stocked":true}],"states":["#,
            r#"{"state":"created","at":1767225600,"by":"customer"},"#,
            r#"{"state":"paid","at":1767225720,"by":"bank"},"#,
            r#"{"state":"shipped","at":1767312000,"by":"warehouse"}]}"#,
        )
    };
}

pub(crate) use {flat, nested};

/// The text of `document` for the key with this number.
pub(crate) fn numbered(document: &str, number: u32) -> String {
    document.replace("__last__", &format!("{number:012}"))
}

/// A JSON array of `length` elements. `element` makes the text of each from its index.
pub(crate) fn array(length: u32, element: impl FnMut(u32) -> String) -> String {
    let elements: Vec<String> = (0..length).map(element).collect();
    format!("[{}]", elements.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_json_of_the_documented_size() {
        for (document, bytes) in [(flat!(), 182), (nested!(), 1_000)] {
            let text = numbered(document, 7);
            serde_json::from_str::<serde_json::Value>(&text).unwrap();
            assert_eq!(text.len(), bytes);
        }
    }
}
