//! The encoding of a saga's input and results, compared with golden files.

use quorate::driver::sagas::{Saga, Setup, Value};
use quorate::id::NodeId;
use quorate::wire::Encoding;
use serde::{Deserialize, Serialize};

use crate::golden::same_bytes;

/// Another checksum would pause every saga that has such a value.
#[test]
fn workflow_values() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Marker;
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Pair(NodeId, Marker);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Option<Option<u128>>),
        Tuple(i16, f32, f64),
        Struct { pair: Pair, map: std::collections::BTreeMap<u8, (bool, char, (), String)> },
    }

    fn same_input<T: Value + PartialEq + std::fmt::Debug>(name: &str, input: &T) {
        let saga = Saga::new("s").sleep("later", std::time::Duration::MAX);
        let directory = tempfile::tempdir().unwrap();
        let sagas = Setup::new().with(&saga).open(&directory).unwrap();
        let report = sagas.start(&saga, "a", input).wait().unwrap();
        same_bytes(name, &report.state().progress.input);
        assert_eq!(Encoding::decode::<T>(&report.state().progress.input).as_ref(), Ok(input));
        sagas.shutdown();
        sagas.join().unwrap();
    }

    let map = [(1, (true, 'é', (), "text".to_owned()))].into();
    let record = Shape::Struct { pair: Pair(NodeId(300), Marker), map };
    same_input("workflow-value-named", &record);
    let shapes = vec![Shape::Unit, Shape::Newtype(Some(None)), Shape::Tuple(-300, 0.5, 0.1), record];
    same_input("workflow-value-checked", &shapes);
}
