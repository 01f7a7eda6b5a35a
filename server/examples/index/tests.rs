//! Shows that the index of the example answers queries beside those of other fields.

use super::backends;
use dovetail_engine::config::{Config, SavePoints};
use dovetail_server::Server;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

#[test]
fn the_index_finds_the_nearest_documents_of_a_filter() {
    let mut config = Config::default();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
    config.network.port = free.unwrap().port();
    config.persistence.save = SavePoints(Vec::new());
    let server = Server::start_with(config, backends()).unwrap();
    // Sends one command, and returns the lines of the reply but for the lengths of strings.
    let say = |command: &str| {
        let mut socket = TcpStream::connect(server.addresses()[0]).unwrap();
        write!(socket, "{command}\r\nQUIT\r\n").unwrap();
        let lines = BufReader::new(socket).lines().map(Result::unwrap);
        let mut lines: Vec<String> = lines.filter(|line| !line.starts_with('$')).collect();
        lines.pop();
        lines.join(" ")
    };
    let schema = "t TAG v VECTOR SCAN 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
    assert_eq!(say(&format!("FT.CREATE items SCHEMA {schema}")), "+OK");
    for hash in [
        "a t red v AB",
        "b t blue v AA",
        "c t red v CA",
        "d t red v ZZ",
    ] {
        assert_eq!(say(&format!("HSET {hash}")), ":2");
    }
    let search = |query| {
        say(&format!(
            "FT.SEARCH items {query} PARAMS 2 near AA DIALECT 2"
        ))
    };
    let nearest = "'@t:{red}=>[KNN 2 @v $near AS far]' SORTBY far RETURN 1 far";
    assert_eq!(search(nearest), "*5 :2 a *2 far 1 c *2 far 4");
    assert_eq!(say("DEL a"), ":1");
    assert_eq!(search("'@v:[VECTOR_RANGE 4 $near]' NOCONTENT"), "*3 :2 b c");
}
