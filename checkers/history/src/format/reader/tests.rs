//! Tests of all readers, with blocks so small that most events cross a block boundary.

use std::io::Write;

use proptest::prelude::*;

use super::*;
use crate::format::stream::NESTING_MAX;
use crate::{
    Call, Header, History, Op, OpRef, OpType, Outcome, PRECONDITION, Position, Process, Value,
    jsonl,
};

/// Reads with tiny blocks, and checks that the default block size gives the same events.
fn read(bytes: &[u8], options: &ReadOptions) -> Result<Loaded, ReadError> {
    let events = |loaded: &Loaded| loaded.history.ops().map(OpRef::to_op).collect::<Vec<_>>();
    let split = read_blocks(bytes, options, 64);
    let whole = super::read(bytes, options);
    if let (Ok(split), Ok(whole)) = (&split, &whole) {
        assert_eq!(events(split), events(whole));
    }
    assert_eq!(split.is_ok(), whole.is_ok(), "{split:?}\n{whole:?}");
    split
}

fn read_str(text: &str) -> Result<Loaded, ReadError> {
    read(text.as_bytes(), &ReadOptions::default())
}

fn ops(text: &str) -> Vec<Op> {
    read_str(text)
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
        .history
        .ops()
        .map(OpRef::to_op)
        .collect()
}

fn values(text: &str) -> Vec<Value> {
    ops(text).into_iter().map(|op| op.value).collect()
}

fn errors(text: &str) -> Vec<String> {
    match read_str(text) {
        Ok(loaded) => panic!("read {} events of {text}", loaded.history.len()),
        Err(ReadError::Malformed(errors)) => {
            errors.listed().iter().map(ToString::to_string).collect()
        }
        Err(error) => panic!("{error}"),
    }
}

fn event(index: u64, kind: OpType, process: u32, f: &str, value: Value) -> Op {
    Op { index, ..Op::new(kind, Process::Client(process), f, value) }
}

#[test]
fn jsonl_keeps_every_field() {
    let loaded = read_str(
        r#"{"schema":1,"plan":"2c9f","workload":"register","keyed":true,"start_wall_ns":5}
{"index":0,"time":10,"wall":-3,"process":0,"type":"invoke","f":"read","value":[1,null],"node":"n1"}
{"index":1,"time":20,"process":"nemesis","type":"info","f":"kill","value":{"nodes":["n1"]}}
{"index":2,"time":30,"process":0,"type":"info","f":"read","value":null,"error":"timeout","node":"n1"}
"#,
    )
    .unwrap();
    assert_eq!(loaded.format, Format::Jsonl);
    assert!(loaded.warnings.is_empty(), "{}", loaded.warnings);
    let header = loaded.history.header();
    assert_eq!((header.plan.as_deref(), header.keyed), (Some("2c9f"), true));
    let ops: Vec<Op> = loaded.history.ops().map(OpRef::to_op).collect();
    assert_eq!(
        ops,
        [
            Op {
                time: 10,
                wall: Some(-3),
                node: Some("n1".into()),
                ..event(0, OpType::Invoke, 0, "read", Value::pair(1, Value::Nil))
            },
            Op {
                index: 1,
                time: 20,
                ..Op::new(
                    OpType::Info,
                    Process::Nemesis,
                    "kill",
                    Value::Map(vec![("nodes".into(), Value::List(vec!["n1".into()]))])
                )
            },
            Op {
                time: 30,
                error: "timeout".into(),
                node: Some("n1".into()),
                ..event(2, OpType::Info, 0, "read", Value::Nil)
            },
        ]
    );
    assert_eq!(loaded.history.op(Position::new(2)).location(), (4, 1));
}

#[test]
fn elle_json() {
    let expected = [
        event(
            0,
            OpType::Invoke,
            0,
            "txn",
            Value::List(vec![Value::List(vec!["r".into(), 5.into(), Value::Nil])]),
        ),
        event(
            1,
            OpType::Ok,
            0,
            "txn",
            Value::List(vec![Value::List(vec!["r".into(), 5.into(), Value::List(vec![1.into()])])]),
        ),
    ];
    let compact = r#"[{"type":"invoke","f":"txn","value":[["r",5,null]],"op-index":7,"process":0,"index":0},{"type":"ok","value":[["r",5,[1]]],"process":0,"ext":{"a":[{}]}}]"#;
    assert_eq!(ops(compact), expected);
    let spread = compact.replace(',', " ,\n  ").replace('{', "{ ").replace(':', " : ");
    assert_eq!(ops(&spread), expected);
    let stream = &compact[1..compact.len() - 1].replace("},{", "}\n{");
    assert_eq!(ops(stream), expected);
}

#[test]
fn jepsen_edn() {
    let stream = r#"{:process 0, :type :invoke, :f :cas, :value [0 1]} ; a comment {
#jepsen.history.Op{:index 1, :type :info, :process :nemesis, :f :start, :value #object[clojure.lang.Var 0x1f "x"], :exception {:via [#error {:a "\"}"}]}}
#_{:type :ok} {:process 0 :type :fail :f :cas :value (0 1) :error [:timed-out nil]}
"#;
    let expected = vec![
        event(0, OpType::Invoke, 0, "cas", Value::pair(0, 1)),
        Op {
            index: 1,
            ..Op::new(
                OpType::Info,
                Process::Nemesis,
                "start",
                Value::List(vec![
                    Value::Literal("clojure.lang.Var".into()),
                    "0x1f".into(),
                    "x".into(),
                ]),
            )
        },
        Op {
            error: Value::List(vec![Value::Keyword("timed-out".into()), Value::Nil]),
            ..event(2, OpType::Fail, 0, "cas", Value::pair(0, 1))
        },
    ];
    let whole = stream.replace("0x1f", "\"0x1f\"");
    assert_eq!(ops(&whole), expected);
    assert_eq!(ops(&format!("; first\n(\n{whole})")), expected);
    assert_eq!(ops(&format!("[{whole}]\n")), expected);
    assert_eq!(ops(&whole.replace(", ", "\n ")), expected);
}

#[test]
fn edn_tags_are_ignored() {
    let expected =
        [event(0, OpType::Invoke, 3, "w", 1.into()), event(1, OpType::Ok, 3, "w", 1.into())];
    for (open, close) in [("", ""), ("#a.B [", "]"), ("; first\n#a #b/c\n(", ")"), ("#a[", "]")] {
        let text = format!(
            "{open}#a {{:type #b :invoke, :f #b :w, :process #b #c 3, :value #b 1}}\n\
             #a.B{{:index #b 1, :type :ok, :f :w, :process 3, :value 1}}{close}"
        );
        assert_eq!(ops(&text), expected, "{text}");
    }
}

#[test]
fn edn_values() {
    let text = |t: &str| Value::str(t);
    let literal = |t: &str| Value::Literal(t.into());
    let expected = vec![
        Value::Nil,
        Value::Bool(true),
        Value::Int(-7),
        Value::Int(7),
        Value::Int(0),
        Value::Int(7),
        Value::Float(1.5),
        Value::Float(-1000.0),
        Value::Float(2.5),
        Value::Float(f64::NAN),
        Value::Float(f64::NEG_INFINITY),
        text("a\né ü"),
        Value::Keyword("k/w".into()),
        literal("\\a"),
        literal("\\u000a"),
        literal("\\A"),
        literal("sym"),
        literal("1/3"),
        literal("12345678901234567890"),
        Value::Int(i64::MIN),
        literal("0.12345678901234567890M"),
        text("2026-01-01"),
        Value::pair(1, 3),
        Value::Map(vec![(0.into(), 97.into()), (1.into(), 0.into())]),
        literal(r#"#"a\"b""#),
        literal("q"),
        text(""),
    ];
    let source = r#"{:type :invoke :value [nil true -7 +7 0 7N 1.5 -1e3 2.50M ##NaN ##-Inf
      "a\n\u00e9 ü" :k/w \a \newline \u0041 sym 1/3 12345678901234567890 -9223372036854775808
      0.12345678901234567890M #inst "2026-01-01" ^{:m 1} (1 #_2 3) {0 97, 1 0} #"a\"b" 'q ""]}"#;
    assert_eq!(values(source), [Value::List(expected)]);
}

#[test]
fn namespaced_maps() {
    let read = |value: &str| values(&format!("{{:type :invoke, :value {value}}}\n")).remove(0);
    for (short, long) in [
        ("#:a{:x 1, :y :z}", "{:a/x 1, :a/y :z}"),
        ("#:a.b {:_/x 1 :c/x 2 \"x\" 3 4 5}", "{:x 1 :c/x 2 \"x\" 3 4 5}"),
        ("[#:a{:x #:b{:x 1}} #:a{}]", "[{:a/x {:b/x 1}} {}]"),
        ("#_ #:a{:x 1} 2", "2"),
    ] {
        assert_eq!(read(short), read(long), "{short}");
    }
    for wrong in ["#:a{:x}", "#:a 5", "#:a[:x 1]"] {
        assert!(read_str(&format!("{{:type :invoke, :value {wrong}}}\n")).is_err(), "{wrong}");
    }
}

#[test]
fn fields_accept_the_bigint_suffix() {
    let text = "{:type :invoke, :process 3N, :time 5N, :index 7N, :wall -2N}\n";
    let op = Op { time: 5, wall: Some(-2), ..event(7, OpType::Invoke, 3, "txn", Value::Nil) };
    assert_eq!(ops(text), [op]);
    for wrong in [":type :okN", ":type :ok, :time 5NN", ":type :ok, :time N", ":type :ok, :time 5M"]
    {
        assert!(read_str(&format!("{{{wrong}}}\n")).is_err(), "{wrong}");
    }
}

#[test]
fn big_numbers_are_not_rounded() {
    let read =
        |number: &str| values(&format!("{{\"type\":\"invoke\",\"value\":{number}}}")).remove(0);
    assert_eq!(read("9223372036854775807"), Value::Int(i64::MAX));
    assert_eq!(read("999999999999999999"), Value::Int(999_999_999_999_999_999));
    assert_ne!(read("9223372036854775808"), read("9223372036854775809"));
    assert_ne!(read(r#"[{"a":100000000000000000000}]"#), read(r#"[{"a":100000000000000000001}]"#));
    assert_ne!(read("1e999"), read("1e998"));
    assert_ne!(read("1"), read("1.0"));
    assert_eq!(read("-0"), Value::Int(0));
    assert_eq!(read("0.5e-1"), Value::Float(0.05));
    assert_eq!(read(r#""\ud834\udd1e\/""#), Value::str("𝄞/"));
}

#[test]
fn clojure_numbers() {
    let read = |number: &str| values(&format!("{{:type :invoke :value {number}}}")).remove(0);
    for (number, value) in [
        ("0x1b2C", 0x1b2c),
        ("-0X10", -16),
        ("017", 15),
        ("00", 0),
        ("+36rZz", 1295),
        ("2r101N", 5),
        ("0x7fffffffffffffff", i64::MAX),
    ] {
        assert_eq!(read(number), Value::Int(value), "{number}");
    }
    assert_eq!(read("0x8000000000000000"), Value::Literal("9223372036854775808".into()));
    let thrown =
        r#"{:type :invoke, :value 1, :exception #object[java.net.Socket 0x1b2c "Socket[closed]"]}"#;
    assert_eq!(values(thrown), [Value::Int(1)]);
    for number in ["018", "0x", "0xg", "2r2", "37r1", "1r0", "0x+1", "0x1M"] {
        let text = format!("{{:type :invoke :value {number}}}");
        assert!(read_str(&text).is_err(), "{number}");
    }
}

#[test]
fn porcupine_etcd_log() {
    let loaded = read_str(
        "INFO  jepsen.core - Worker 0 starting\n\
         INFO  jepsen.util - 0\t:invoke\t:read\tnil\n\
         INFO  jepsen.util - 1\t:invoke\t:cas\t[3 4]\n\
         INFO  jepsen.util - 0\t:fail\t:read\t:timed-out\n\
         INFO  jepsen.util - 1   :fail   :cas    [3 4]\n\
         INFO  jepsen.util - 2\t:invoke\t:write\t4\n\
         INFO  jepsen.util - :nemesis\t:info\t:start\tnil\n\
         INFO  jepsen.util - 2\t:info\t:write\t:timed-out\n\
         INFO  jepsen.print - 3\t:invoke\t:write\t1\n\
         INFO  jepsen.util - 3\t:info\t:write\t1\tindeterminate: Connection refused\n",
    )
    .unwrap();
    assert_eq!(loaded.format, Format::Log);
    assert_eq!(loaded.warnings.count(), 1);
    let timed_out = Value::Keyword("timed-out".into());
    let ops: Vec<Op> = loaded.history.ops().map(OpRef::to_op).collect();
    assert_eq!(
        ops,
        [
            event(0, OpType::Invoke, 0, "read", Value::Nil),
            event(1, OpType::Invoke, 1, "cas", Value::pair(3, 4)),
            Op { error: timed_out.clone(), ..event(2, OpType::Fail, 0, "read", Value::Nil) },
            Op {
                error: PRECONDITION.into(),
                ..event(3, OpType::Fail, 1, "cas", Value::pair(3, 4))
            },
            event(4, OpType::Invoke, 2, "write", 4.into()),
            Op { index: 5, ..Op::new(OpType::Info, Process::Nemesis, "start", Value::Nil) },
            Op { error: timed_out, ..event(6, OpType::Info, 2, "write", Value::Nil) },
            event(7, OpType::Invoke, 3, "write", 1.into()),
            Op {
                error: "indeterminate: Connection refused".into(),
                ..event(8, OpType::Info, 3, "write", 1.into())
            },
        ]
    );
}

#[test]
fn malformed_log_operation_is_an_error() {
    let found = errors("INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jeps:ok\t:read\tnil\n");
    assert!(found[0].starts_with("line 2, column 1: malformed operation"), "{found:?}");
    // Corrupt, truncated and merged lines.
    for (damaged, reported) in [
        ("INFO  jepsen.util - 1\t:k\t:read\t2\n", "column 1: malformed operation"),
        ("INFO  jepsen.util - 1\t:o\n", "column 1: malformed operation"),
        ("INFO  jepsen.util - 0\t:ok\t:read\n", "column 32: expected a complete EDN value"),
        ("\0\0\0\nINFO  jepsen.core - done\n", "column 1: the line contains NUL bytes"),
        ("garbage\n", "column 1: not a log line"),
        ("INFO  jepsen.util - 1\n", "column 1: malformed operation"),
        (
            "INFO  jepsen.util - 1\t:invoke\t:read\tnilINFO  jepsen.util - 1\t:ok\t:read\t2\n",
            "column 46: another operation begins on the same line",
        ),
        (
            "INFO  jepsen.util - 1\t:invoke\t:read\tnil1\t:ok\t:read\t2\n",
            "column 42: another operation begins on the same line",
        ),
    ] {
        let found = errors(&format!("INFO  jepsen.util - 0\t:invoke\t:read\tnil\n{damaged}"));
        assert!(found[0].starts_with(&format!("line 2, {reported}")), "{damaged:?}: {found:?}");
    }
    // An ordinary message, and an error that mentions the logger.
    let fine = "INFO  jepsen.util - 3 nodes are up\nINFO  jepsen.util - 0\t:invoke\t:read\tnil\n\
                INFO  jepsen.util - 0\t:info\t:read\tnil\tat jepsen.util$timeout.invocation()\n";
    assert_eq!(read_str(fine).unwrap().history.len(), 2);
}

#[test]
fn truncated_log_line_is_an_error() {
    let invocation = |process| format!("INFO  jepsen.util - {process}\t:invoke\t:read\tnil\n");
    let answer = "INFO  jepsen.util - 0\t:ok\t:read\t2";
    for cut in 1..answer.len() {
        let found = errors(&format!("{}{}\n{}", invocation(0), &answer[..cut], invocation(1)));
        assert!(found[0].starts_with("line 2, column "), "{cut}: {found:?}");
    }
    let long =
        format!("{}WARN  jepsen.core - crashed\n\tat Client.read\n{answer}\n", invocation(0));
    let loaded = read_str(&long).unwrap();
    assert_eq!(loaded.history.len(), 2);
    assert!(loaded.warnings.to_string().ends_with("not operations: 2"), "{}", loaded.warnings);
}

#[test]
fn other_jepsen_files_point_to_history_edn() {
    for file in ["JEPSEN\0\0", "0         :invoke  :read  nil\n0         :ok      :read  3\n"] {
        let found = errors(file);
        assert!(found[0].contains("use the history.edn"), "{found:?}");
    }
}

#[test]
fn porcupine_kv() {
    let loaded = read_str(
        "{:process 0, :type :invoke, :f :put, :key \"8\", :value \"x\"}\n\
         {:process 0, :type :ok, :f :put, :key \"8\", :value \"x\"}\n",
    )
    .unwrap();
    assert!(loaded.history.header().keyed);
    assert_eq!(loaded.history.op(Position::new(1)).pair().unwrap().0.as_str(), Some("8"));
}

#[test]
fn completion_must_keep_its_key() {
    let reported = |invoked: &str, completed: &str| {
        let text = format!(
            "{{:process 0, :type :invoke, :f :f, {invoked}}}\n{{:process 0, :type {completed}}}\n"
        );
        let options = ReadOptions { keyed: true, ..ReadOptions::default() };
        read(text.as_bytes(), &options).map_or_else(|error| error.to_string(), |_| String::new())
    };
    let diagnostic = "line 2, column 1: process 0 completes key 0, but invoked key 1 on line 1; ";
    for (invoked, completed) in [
        (":value [1 nil]", ":ok, :f :f, :value [0 5]"),
        (":key 1, :value nil", ":ok, :f :f, :key 0, :value 5"),
        // An unkeyed pair looks like a different key.
        (":value [1 [0 3]]", ":ok, :f :f, :value [0 3]"),
    ] {
        assert!(
            reported(invoked, completed).starts_with(diagnostic),
            "{}",
            reported(invoked, completed)
        );
    }
    for (invoked, completed) in [
        (":value [1 nil]", ":ok, :f :f, :value [1 5]"),
        (":value [[1 0.5] nil]", ":ok, :f :f, :value [[1 0.5] 5]"),
        (":value [1 [2 3]]", ":ok, :f :f, :value 3"),
        (":value [1 5]", ":info, :f :f, :value nil"),
        // The value of a failure may be an error.
        (":value [1 5]", ":fail, :f :f, :value [504 timeout]"),
    ] {
        assert_eq!(reported(invoked, completed), "", "{invoked} {completed}");
    }
}

#[test]
fn completions_without_a_function() {
    let functions = |text| ops(text).into_iter().map(|op| op.f.to_string()).collect::<Vec<_>>();
    let edn = "{:type :invoke, :process 0, :f :cas}\n{:type :invoke, :process 1}\n{:type :ok, :process 0}\n\
               {:type :ok, :process 1}\n{:type :invoke, :process 0, :f :read}\n{:type :fail, :process 0, :f nil}\n";
    assert_eq!(functions(edn), ["cas", "txn", "cas", "txn", "read", "read"]);
    let named = edn.replace("{:type :ok, :process 0}", "{:type :ok, :process 0, :f :txn}");
    assert!(errors(&named)[0].contains("completes \"txn\", but invoked \"cas\" on line 1"));
}

#[test]
fn keyed_by_flag() {
    let text = "{:process 0, :type :invoke, :f :read, :value [7 nil]}\n";
    let keyed = ReadOptions { keyed: true, ..ReadOptions::default() };
    assert!(!read_str(text).unwrap().history.header().keyed);
    assert!(read(text.as_bytes(), &keyed).unwrap().history.header().keyed);
    let unkeyed = "{:process 0, :type :invoke, :f :read, :value nil}\n";
    assert!(read(unkeyed.as_bytes(), &keyed).is_err());
}

#[test]
fn compression_is_detected() {
    let text = "{:process 0, :type :invoke, :f :read, :value nil}\n".to_owned()
        + &"{:process 0, :type :ok, :f :read, :value 1}\n{:process 0, :type :invoke, :f :read}\n"
            .repeat(50);
    let zst = zstd::encode_all(text.as_bytes(), 3).unwrap();
    let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gz.write_all(text.as_bytes()).unwrap();
    let gz = gz.finish().unwrap();
    for bytes in [&zst, &gz] {
        let loaded = read(bytes.as_slice(), &ReadOptions::default()).unwrap();
        assert_eq!(loaded.history.len(), 101);
        let cut = &bytes[..bytes.len() - 9];
        let error = read(cut, &ReadOptions::default()).unwrap_err().to_string();
        assert!(error.contains("truncated"), "{error}");
    }
}

#[test]
fn empty_files() {
    for text in ["", "\n", "[]", "()", "; nothing", "{\"schema\":1}\n", "\u{FEFF}"] {
        assert_eq!(ops(text), [], "{text:?}");
    }
}

#[test]
fn other_files_are_rejected() {
    assert!(errors("hello\n")[0].contains("not a history"), "{:?}", errors("hello\n"));
    assert!(errors("{\"schema\":99}\n")[0].contains("schema 99"));
    assert!(errors("[1,2]\n")[0].contains("an event"));
}

const TWO: &str = "{\"index\":0,\"time\":0,\"process\":0,\"type\":\"invoke\",\"f\":\"w\",\"value\":\"é\"}\n\
                   {\"index\":1,\"time\":1,\"process\":0,\"type\":\"ok\",\"f\":\"w\",\"value\":\"é\"}\n";

#[test]
fn truncated_last_line_is_a_warning() {
    let edn = "{:process 0, :type :invoke, :f :w, :value \"é\"}\n{:process 0, :type :ok, :f :w, :value \"é\"}\n";
    for text in [TWO, edn] {
        for cut in 1..text.len() {
            let bytes = &text.as_bytes()[..cut];
            let format = Some(if text == TWO { Format::Jsonl } else { Format::Edn });
            let loaded = read(bytes, &ReadOptions { format, keyed: false });
            let loaded = loaded.unwrap_or_else(|error| panic!("cut at {cut}: {error}"));
            let whole = bytes.iter().filter(|&&byte| byte == b'}').count();
            assert_eq!(loaded.history.len(), whole, "cut at {cut}");
            let left_over = !bytes.ends_with(b"}") && !bytes.ends_with(b"\n");
            assert_eq!(loaded.warnings.count(), u64::from(left_over), "cut at {cut}");
        }
    }
}

#[test]
fn truncated_array_loses_only_its_last_event() {
    let array = format!("[{}]", TWO.trim_end().replace("}\n", "},\n"));
    let loaded = read_str(&array[..array.len() - 5]).unwrap();
    assert_eq!((loaded.history.len(), loaded.warnings.count()), (1, 1));
    let loaded = read_str(&array[..array.len() - 1]).unwrap();
    assert_eq!((loaded.history.len(), loaded.warnings.count()), (2, 1));
}

#[test]
fn syntax_errors_have_line_and_column() {
    let line = TWO.lines().next().unwrap();
    let text = format!("{}{}\n{}\n", TWO, &line[..40], "{\"type\":\"okay\"}");
    let found = errors(&text);
    assert!(found[0].starts_with("line 3, column 40: control character"), "{found:?}");
    let found = errors(&format!("{TWO}{{\"type\":\"okay\"}}\n"));
    assert!(found[0].starts_with("line 3, column 9: \"type\" must be invoke, ok"), "{found:?}");
    let found = errors("{\"type\":\"ok\",\"é\":1 2}\n{}\n");
    assert!(found[0].starts_with("line 1, column 20: expected `,` or `}`"), "{found:?}");
    let found = errors("{\"type\":\"ok\"}\n{}\n");
    assert!(found[0].starts_with("line 2, column 1: the event has no type"), "{found:?}");
}

#[test]
fn json_and_edn_lists_agree() {
    let json = values("{\"type\":\"invoke\",\"value\":[[0.5,0,0],[null,0,0],[true,1,[2]]]}\n");
    let edn = values("{:type :invoke, :value [[0.5 0 0] [nil 0 0] [true 1 [2]]]}\n");
    assert_eq!(json, edn);
    let first = |first: Value| Value::List(vec![first, 0.into(), 0.into()]);
    let third = Value::List(vec![Value::Bool(true), 1.into(), Value::List(vec![2.into()])]);
    assert_eq!(json, [Value::List(vec![first(Value::Float(0.5)), first(Value::Nil), third])]);
}

#[test]
fn json_rejects_keywords() {
    let invocation = |name: &str| {
        format!("{{\"type\":\"invoke\",\"value\":[[{name},1,null],[\"append\",2,3]]}}\n")
    };
    assert_eq!(ops(&invocation("\"r\"")).len(), 1);
    let found = errors(&invocation(":r"));
    assert!(found[0].starts_with("line 1, column 28: expected value"), "{found:?}");
}

#[test]
fn a_truncated_line_is_blamed() {
    let edn = "{:process 0, :type :invoke, :f :w, :value [\"é\" {:a 1}]}\n";
    let json = "{\"process\":0,\"type\":\"invoke\",\"f\":\"w\",\"value\":[\"é\",{\"a\":1}]}\n";
    for event in [edn, json] {
        for (cut, _) in event.char_indices().skip(1).take_while(|&(at, _)| at < event.len() - 1) {
            let torn = &event[..cut];
            let found = errors(&format!("{event}{torn}\n{event}{event}"));
            assert!(found[0].starts_with("line 2, column"), "{torn}: {found:#?}");
        }
    }
    let found = errors("{\"type\":\"ok\",\"time\":\n{\"type\":\"ok\"}\n{\"type\":\"ok\"}\n");
    assert!(found[0].starts_with("line 1, column 21: the line ends before"), "{found:?}");
}

#[test]
fn unclosed_map_is_not_mistaken_for_truncation() {
    let text = "{:process 0 :type :invoke\n{:process 0 :type :ok}\n{:process 1 :type :invoke}\n";
    let found = errors(text);
    assert!(found[0].starts_with("line 1, column 26: the line ends before"), "{found:?}");
    let found = errors("[{:process 0 :type :invoke\n {:process 0 :type :ok}]\n");
    assert!(found[0].starts_with("line 1, column 27: the line ends before"), "{found:?}");
    // A line indented further than its event may belong to it.
    let found = errors("{:process 0 :value\n {:a 1}\n :type :invoke\n");
    assert!(found[0].starts_with("line 1, column 1: the file ends inside"), "{found:?}");
}

#[test]
fn missing_quote_in_a_one_line_file_is_an_error() {
    for text in [
        r#"[{:type :invoke, :process 0} {:type :ok, :node "n1, :process 0} {:type :info, :process 0}]"#,
        r#"[{:type :invoke, :f :w} {:type :ok, :node "n1, :f :w} {:type :invoke, :f :w}]"#,
        r#"[{"type":"invoke","process":0},{"type":"ok","node":"n1,"process":0},{"type":"ok","process":0}"#,
    ] {
        assert!(read_str(text).is_err(), "{text}");
    }
}

#[test]
fn unterminated_last_log_line_is_skipped() {
    let text =
        "INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t42\n";
    for cut in text.len() - 30..text.len() {
        let loaded = read_str(&text[..cut]).unwrap();
        assert_eq!(loaded.history.len(), 1, "{cut}");
        assert_eq!(loaded.warnings.count(), 1, "{}", loaded.warnings);
    }
    assert_eq!(ops(text).len(), 2);
}

#[test]
fn errors_in_pretty_json_are_located() {
    let event = |kind: &str, value: &str| {
        format!("  {{\n    \"type\": \"{kind}\",\n    \"value\": [\n      {value}\n    ]\n  }}")
    };
    for (wrong, place) in
        [(event("ok", "1x"), "line 11, column 8: "), (event("oops", "{}"), "line 9, column 13: ")]
    {
        let found = errors(&format!("[\n{},\n{wrong}\n]\n", event("ok", "{}")));
        assert!(found.len() == 1 && found[0].starts_with(place), "{found:?}");
    }
}

#[test]
fn lines_inside_values_are_counted() {
    let event = |kind| format!("{{:process 0 :type {kind} :f :w :value [1\n 2\n 3]}}\n");
    let found = errors(&(event(":invoke") + &event(":ok") + "{:type :oops}\n"));
    assert!(found[0].starts_with("line 7, "), "{found:?}");
}

#[test]
fn jepsen_placeholders_and_composite_functions() {
    let text = "{:process :nemesis, :type :info, :f [:db :kill], :value nil, :time -1, :index -1}\n\
                {:process 0, :type :invoke, :f :read, :value nil, :time 5, :index 0}\n";
    let loaded = read_str(text).unwrap();
    assert!(loaded.warnings.is_empty(), "{}", loaded.warnings);
    let ops: Vec<Op> = loaded.history.ops().map(OpRef::to_op).collect();
    assert_eq!((&*ops[0].f, ops[0].time), ("[:db :kill]", 0));
    assert_eq!((ops[1].time, ops[1].index), (5, 0));
    assert_eq!(ops[0].index, 1, "a number that no other event has");
}

#[test]
fn sets_have_no_order() {
    let set = |elements| values(&format!("{{:type :invoke, :value #{{{elements}}}}}"));
    assert_eq!(set("3 1 :b 2 \"a\""), set("2 \"a\" 1 :b 3"));
    assert_eq!(set("#{2 1} 0"), set("0 #{1 2}"));
}

#[test]
fn nul_padding_is_allowed_only_at_the_end() {
    for (text, events) in [(TWO, 2), (&TWO[..TWO.len() - 20], 1)] {
        for zeros in [1, 30, 300] {
            let zeros = "\0".repeat(zeros);
            let loaded = read_str(&format!("{text}{zeros}")).unwrap();
            assert_eq!(loaded.history.len(), events);
            assert!(
                loaded.warnings.to_string().contains("ends in NUL bytes"),
                "{}",
                loaded.warnings
            );
            assert!(read_str(&format!("{text}{zeros}{TWO}")).is_err());
        }
    }
}

#[test]
fn mistyped_fields_are_named() {
    for (field, value) in [
        ("process", "-1"),
        ("process", "4294967295"),
        ("process", "\"p1\""),
        ("time", "1.5"),
        ("time", "99999999999999999999"),
        ("index", "\"0\""),
        ("wall", "99999999999999999999"),
        ("node", "1"),
        ("f", "{}"),
        ("type", "7"),
    ] {
        let json = format!("{{\"type\":\"invoke\",\"{field}\":{value}}}")
            .replace("\"type\":\"invoke\",\"type\"", "\"type\"");
        let edn =
            format!("{{:type :invoke :{field} {value}}}").replace(":type :invoke :type", ":type");
        // In EDN any value names a function.
        let texts = if field == "f" { vec![json] } else { vec![json, edn] };
        for text in texts {
            assert!(errors(&text)[0].contains(" must be "), "{text}: {:?}", errors(&text));
        }
    }
    assert!(errors("{\"type\":\"ok\",\"type\":\"ok\"}")[0].contains("twice"));
    assert!(errors("{:type :ok :type :ok}")[0].contains("twice"));
    assert!(errors("{:type :invoke}\n{:type :ok :process 0}\n")[0].contains("no process"));
    assert!(errors("{:type :invoke :key 1}\n{:type :ok}\n")[0].contains("no key"));
}

#[test]
fn nesting_is_limited() {
    let nested = |open: &str, close: &str, depth: usize| {
        format!("{}{}", open.repeat(depth), close.repeat(depth))
    };
    let json = |depth| format!("{{\"type\":\"invoke\",\"value\":{}}}", nested("[", "]", depth));
    assert_eq!(ops(&json(NESTING_MAX)).len(), 1);
    assert!(errors(&json(NESTING_MAX + 1))[0].contains("nested"));
    assert!(errors(&json(100_000))[0].contains("nested"));
    for (open, close) in [("[", "]"), ("{:a ", "}"), ("#_ ", ""), ("^", ""), ("#{", "}")] {
        let edn = format!("{{:type :invoke :value {} 1}}", nested(open, close, 100_000));
        assert!(errors(&edn)[0].contains("nested"), "{open}");
    }
    // Tags do not count as nesting.
    let edn = format!("{{:type :invoke :value {} 1}}", "#a ".repeat(100_000));
    assert_eq!(values(&edn), [Value::Int(1)]);
}

#[test]
fn invalid_utf8_is_located() {
    let edn = "{:type :invoke}\n{:type :info, :error \"é\u{1} \u{1}\"}\n";
    let json = "{\"type\":\"invoke\"}\n{\"type\":\"info\",\"error\":\"é\u{1} \u{1}\"}";
    for (text, column) in [(edn, 24), (json, 26)] {
        let bytes: Vec<u8> = text.bytes().map(|byte| if byte == 1 { 0xE9 } else { byte }).collect();
        let error = read(bytes.as_slice(), &ReadOptions::default()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line 2, column {column}: invalid UTF-8")), "{error}");
    }
}

#[test]
fn validation() {
    let lines = "\
{\"index\":0,\"time\":5,\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}
{\"index\":1,\"time\":6,\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}
{\"index\":1,\"time\":7,\"process\":0,\"type\":\"ok\",\"f\":\"write\"}
{\"index\":3,\"time\":4,\"process\":1,\"type\":\"ok\",\"f\":\"read\"}
{\"index\":4,\"time\":8,\"process\":2,\"type\":\"invoke\",\"f\":\"read\"}
{\"index\":5,\"time\":9,\"process\":2,\"type\":\"info\",\"f\":\"read\"}
{\"index\":6,\"time\":9,\"process\":2,\"type\":\"invoke\",\"f\":\"read\"}
";
    let recorded = "{\"schema\":1,\"plan\":\"2c9f\"}";
    let found = errors(&format!("{recorded}\n{lines}"));
    let starts = [
        "line 3, column 1: process 0 invokes \"read\" while its operation from line 2",
        "line 4, column 1: process 0 completes \"write\", but invoked \"read\" on line 3",
        "line 4, column 1: index 1 was used before, on line 3",
        "line 5, column 1: process 1 completes \"read\", but has invoked nothing",
        "line 5, column 1: the time goes backwards from 7 to 4 here",
        "line 8, column 1: process 2 is reused after the info on line 7",
    ];
    assert_eq!(found.len(), starts.len(), "{found:#?}");
    for (diagnostic, start) in found.iter().zip(starts) {
        assert!(diagnostic.starts_with(start), "{diagnostic}");
    }
    let fine = "\
{\"time\":8,\"process\":2,\"type\":\"invoke\",\"f\":\"read\"}
{\"time\":9,\"process\":2,\"type\":\"info\",\"f\":\"read\"}
{\"time\":7,\"process\":2,\"type\":\"invoke\",\"f\":\"read\"}
";
    assert_eq!(read_str(fine).unwrap().warnings.count(), 2);
    assert_eq!(errors(&format!("{recorded}\n{fine}")).len(), 2);
    let shuffled = "\
{\"index\":2,\"process\":1,\"type\":\"invoke\",\"f\":\"read\"}
{\"index\":3,\"process\":1,\"type\":\"ok\",\"f\":\"read\"}
{\"index\":0,\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}
";
    let warnings = read_str(shuffled).unwrap().warnings.to_string();
    assert!(
        warnings.contains("line 3, column 1: the index goes backwards from 3 to 0 here: "),
        "{warnings}"
    );
    let read_back = |times: &[u64]| {
        let event = |time| format!("{{:type :info, :process :nemesis, :time {time}}}\n");
        read_str(&times.iter().map(event).collect::<String>()).unwrap().warnings.to_string()
    };
    assert!(read_back(&[5, 4]).contains("from 5 to 4 here; "), "{}", read_back(&[5, 4]));
    assert!(read_back(&[5, 4, 3]).contains("here, and once more; "), "{}", read_back(&[5, 4, 3]));
    assert!(read_back(&[5, 4, 3, 2]).contains("here, and 2 times more; "));
    // A header without a plan does not make it a recording.
    let converted = read_str(&format!("{{\"schema\":1}}\n{fine}"));
    assert_eq!(converted.unwrap().warnings.count(), 2);
}

#[test]
fn missing_indices_reveal_lost_lines() {
    let lines = |header: &str, indices: &[u64]| {
        let event = |index| {
            format!(
                "{{\"index\":{index},\"process\":\"nemesis\",\"type\":\"info\",\"f\":\"kill\"}}\n"
            )
        };
        format!("{header}\n{}", indices.iter().map(event).collect::<String>())
    };
    let own = |indices: &[u64]| lines("{\"schema\":1,\"plan\":\"2c9f\"}", indices);
    assert_eq!(ops(&own(&[0, 1, 2])).len(), 3);
    for (indices, start) in [
        (
            &[0, 1, 3, 4][..],
            "line 4, column 1: index 2 is missing before this one; lines were lost",
        ),
        (&[2, 3], "line 2, column 1: the indices 0 to 1 are missing before this one; "),
        (
            &[0, 4, 6, 9],
            "line 3, column 1: the indices 1 to 3 are missing before this one, and 3 more later; ",
        ),
    ] {
        let found = errors(&own(indices));
        assert!(found.len() == 1 && found[0].starts_with(start), "{found:?}");
    }
    // The cause is reported before its consequence.
    let lost = own(&[0, 2])
        .replace("2,\"process\":\"nemesis\",\"type\":\"info", "2,\"process\":0,\"type\":\"ok");
    let found = errors(&lost);
    assert!(found[0].contains("index 1 is missing"), "{found:?}");
    assert!(found[1].contains("has invoked nothing"), "{found:?}");
    let others =
        |indices: &[u64]| read_str(&lines("{\"schema\":1}", indices)).unwrap().warnings.to_string();
    assert!(others(&[7, 8, 11, 13]).starts_with(
        "line 4, column 1: the indices 9 to 10 are missing before this one, and 1 more later; "
    ));
    assert_eq!(others(&[7, 8, 9]), "");
    assert_eq!(others(&[1, 2, 7, 3]), "", "faults need not be in the order of their indices");
    assert!(!others(&[0, u64::MAX]).is_empty());
}

#[test]
fn pairing_errors_are_reported_together() {
    let events = [
        ("0", "invoke"),
        ("0", "invoke"),
        ("1", "invoke"),
        ("0", "ok"),
        ("0", "invoke"),
        ("1", "ok"),
        ("1", "ok"),
        ("2", "invoke"),
        ("3", "ok"),
    ];
    let json =
        events.map(|(process, kind)| format!(r#"{{"process":{process},"type":"{kind}","f":"w"}}"#));
    let edn = events.map(|(process, kind)| format!("{{:process {process}, :type :{kind}, :f :w}}"));
    let log =
        events.map(|(process, kind)| format!("INFO  jepsen.util - {process}\t:{kind}\t:w\tnil\n"));
    for (text, places) in [
        (json.join("\n"), [(2, 1), (7, 1), (9, 1)]),
        (format!("[{}]", json.join(",")), [(1, 40), (1, 222), (1, 294)]),
        (edn.join("\n"), [(2, 1), (7, 1), (9, 1)]),
        (format!("[{}]", edn.join(" ")), [(1, 37), (1, 204), (1, 270)]),
        (log.concat(), [(2, 1), (7, 1), (9, 1)]),
    ] {
        let error = read_str(&text).expect_err("malformed input");
        let ReadError::Malformed(diagnostics) = &error else { panic!("{error}") };
        let found = diagnostics.listed();
        let found_at: Vec<_> =
            found.iter().map(|diagnostic| (diagnostic.line, diagnostic.column)).collect();
        assert_eq!(found_at, places.map(|(line, column)| (line, Some(column))), "{error}");
        let first = if text.starts_with('[') { "line 1, column 2" } else { "line 1" };
        let twice =
            format!("process 0 invokes \"w\" while its operation from {first} is outstanding");
        assert_eq!(found[0].message, twice);
        assert_eq!(found[1].message, "process 1 completes \"w\", but has invoked nothing");
        assert_eq!(found[2].message, "process 3 completes \"w\", but has invoked nothing");
    }
    let reported = "\
line 2, column 1: process 0 invokes \"w\" while its operation from line 1 is outstanding; give concurrent \
                operations different processes
line 7, column 1: process 1 completes \"w\", but has invoked nothing; the invocation must come first
line 9, column 1: process 3 completes \"w\", but has invoked nothing; the invocation must come first";
    assert_eq!(read_str(&json.join("\n")).expect_err("malformed input").to_string(), reported);
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z]{0,3}",
        "[a-z][-a-z0-9/?!]{0,12}",
        "(?s).{0,8}",
        "[\"\\\\\n\t;:#{}\\[\\]() ,\u{0}-\u{7f}]{0,6}"
    ]
}

fn leaf(edn: bool) -> BoxedStrategy<Value> {
    let common = prop_oneof![
        Just(Value::Nil),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        (-9..9i64).prop_map(Value::Int),
        any::<f64>().prop_filter("finite", |x| x.is_finite()).prop_map(Value::Float),
        text().prop_map(Value::from),
    ];
    let only_edn = prop_oneof![
        Just(Value::Float(f64::NAN)),
        Just(Value::Float(f64::INFINITY)),
        Just(Value::Float(f64::NEG_INFINITY)),
        "[a-z][-a-z0-9/?!]{0,12}".prop_map(|name| Value::Keyword(name.into())),
    ];
    if edn { prop_oneof![3 => common, 1 => only_edn].boxed() } else { common.boxed() }
}

/// Any value that the format can hold.
fn value(edn: bool) -> impl Strategy<Value = Value> {
    leaf(edn).prop_recursive(4, 20, 5, move |inner| {
        let key = if edn { inner.clone().boxed() } else { text().prop_map(Value::from).boxed() };
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::List),
            prop::collection::vec((key, inner), 0..5).prop_map(Value::Map),
        ]
    })
}

/// A well-formed history of sequential operations.
/// With a `plan` it is a recording of deposed, whose events may have equal times. Other formats lose the plan.
fn history(
    edn: bool,
    plan: impl Strategy<Value = Option<String>>,
) -> impl Strategy<Value = (Header, Vec<Op>)> {
    let extra = (
        prop::option::of(any::<i64>()),
        prop::option::of(text()),
        prop_oneof![Just(Value::Nil), value(edn)],
    );
    let call = (0..CLIENT_STEPS, 0..4u8, text(), value(edn), value(edn), extra, 0..1000u64);
    (prop::collection::vec(call, 0..12), plan, any::<u32>()).prop_map(|(calls, plan, base)| {
        let header = Header { plan, ..Header::default() };
        let mut ops = Vec::new();
        let mut time = 0;
        for (i, (step, outcome, f, argument, result, (wall, node, error), wait)) in
            calls.into_iter().enumerate()
        {
            let process = match step {
                0 => Process::Nemesis,
                1 => Process::Log,
                // A new client for each call: some end in info.
                step => {
                    Process::Client((base % 1_000_000).wrapping_add(i as u32 * CLIENT_STEPS + step))
                }
            };
            let kinds = [OpType::Ok, OpType::Fail, OpType::Info];
            let invoke = Op::new(OpType::Invoke, process, &f, argument);
            let mut events = vec![invoke];
            if let Some(&kind) = kinds.get(usize::from(outcome)) {
                let wall = wall.filter(|&wall| wall != i64::MIN);
                let node = node.map(Into::into);
                events.push(Op { wall, node, error, ..Op::new(kind, process, &f, result) });
            }
            for event in events {
                // In a file from another tool, the order of events with equal times does not count.
                time += wait + u64::from(header.plan.is_none());
                let index = ops.len() as u64 * u64::from(step + 1);
                ops.push(Op { index, time, ..event });
            }
        }
        // Our own recorder leaves no index out.
        let counts = header.plan.is_some() || base % 2 == 0;
        for (i, op) in ops.iter_mut().enumerate() {
            op.index = if counts { i as u64 } else { op.index * 1000 + i as u64 };
        }
        (header, ops)
    })
}

const CLIENT_STEPS: u32 = 5;

const FORMATS: [Format; 4] = [Format::Jsonl, Format::Json, Format::Edn, Format::Log];

fn edn_value(value: &Value) -> String {
    match value {
        Value::Float(x) if x.is_nan() => "##NaN".into(),
        Value::Float(f64::INFINITY) => "##Inf".into(),
        Value::Float(f64::NEG_INFINITY) => "##-Inf".into(),
        // Clojure reads all of JSON's escapes.
        Value::Str(text) => serde_json::to_string(text).unwrap(),
        Value::List(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(edn_value)).join(" "))
        }
        Value::Map(pairs) => {
            let pairs =
                pairs.iter().map(|(key, value)| format!("{} {}", edn_value(key), edn_value(value)));
            format!("{{{}}}", Vec::from_iter(pairs).join(", "))
        }
        _ => value.to_string(),
    }
}

/// The line on which Jepsen would write an event.
fn edn_event(op: &Op) -> String {
    let Op { index, time, kind, process, .. } = op;
    let colon = if process.client_id().is_some() { "" } else { ":" };
    let node = op.node.clone().map_or(Value::Nil, Value::Str);
    let [f, wall, node, value, error] =
        [&Value::Str(op.f.clone()), &op.wall.into(), &node, &op.value, &op.error].map(edn_value);
    format!(
        "{{:index {index}, :time {time}, :wall {wall}, :type :{kind}, :process {colon}{process}, \
         :f {f}, :value {value}, :error {error}, :node {node}}}\n"
    )
}

fn read_back(bytes: &[u8]) -> (Header, Vec<Op>) {
    let loaded = read(bytes, &ReadOptions::default());
    let loaded =
        loaded.unwrap_or_else(|error| panic!("{error}\n{}", String::from_utf8_lossy(bytes)));
    let warnings = loaded.warnings.to_string();
    let of_indices = ["the index goes backwards", "missing before this one"];
    let is_odd =
        loaded.warnings.count() == 1 && of_indices.iter().any(|odd| warnings.contains(odd));
    assert!(loaded.warnings.is_empty() || is_odd, "{warnings}");
    (loaded.history.header().clone(), loaded.history.ops().map(OpRef::to_op).collect())
}

proptest! {
    #[test]
    fn edn_round_trip((_, ops) in history(true, Just(None))) {
        let text: String = ops.iter().map(edn_event).collect();
        prop_assert_eq!(read_back(text.as_bytes()), (Header::default(), ops));
    }

    #[test]
    fn jsonl_round_trip((header, ops) in history(false, prop::option::of(text()))) {
        let mut bytes = Vec::new();
        jsonl::write(&mut bytes, &History::from_ops(header.clone(), &ops)).unwrap();
        prop_assert_eq!(read_back(&bytes), (header, ops));
    }

    #[test]
    fn elle_round_trip((_, ops) in history(false, Just(None))) {
        let objects = ops.iter().map(|op| {
            let mut line = Vec::new();
            jsonl::write_op(&mut line, op);
            String::from_utf8(line).unwrap()
        });
        let array = format!("[{}]", Vec::from_iter(objects).join(","));
        prop_assert_eq!(read_back(array.as_bytes()), (Header::default(), ops));
    }

    #[test]
    fn written_json_is_valid((_, ops) in history(true, Just(None))) {
        for op in ops {
            let mut line = Vec::new();
            jsonl::write_op(&mut line, &op);
            let parsed: serde_json::Value = serde_json::from_slice(&line).unwrap();
            prop_assert_eq!(parsed["f"].as_str(), Some(&*op.f));
        }
    }

    #[test]
    fn no_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), kind in 0..4usize) {
        let format = Some(FORMATS[kind]);
        let _ = read(bytes.as_slice(), &ReadOptions { format, keyed: false });
    }

    #[test]
    fn no_panic_on_lookalikes(
        pieces in prop::collection::vec(
            prop::sample::select(vec![
                "{", "}", "[", "]", "(", ")", "\"", ":", ",", "\n", " ", "\\", "#", "#_", "^", ";",
                ":type :ok", "\"type\":\"ok\"", ":process 1", "\"value\":", ":value ", "1", "-", "1.5", "1e",
                "nil", "null", "é", "\\u", "d834", "INFO  jepsen.util - 0\t:ok\t:read\t", "\0",
            ]),
            0..40,
        ),
        kind in 0..4usize,
    ) {
        let format = Some(FORMATS[kind]);
        let _ = read(pieces.concat().as_bytes(), &ReadOptions { format, keyed: true });
    }
}

#[test]
fn log_values_cannot_span_lines() {
    let line = b"INFO  jepsen.util - 4\t:invoke\t^^^^^^^^^^^^^epsen.uttil - 1\t:i\"\"\"\"#\"`jepsen.utilINF\\ O\\\
        \xff\xff\x03]\t:invoke\t:rel - 0\t:invoke\t:cas\t[3 1]";
    let options = ReadOptions { format: Some(Format::Log), keyed: false };
    let mut reported = Vec::new();
    for end in 30..=line.len() {
        for rest in ["", "\n", "\n0' \nINFO  jepd r "] {
            let bytes = [&line[..end], rest.as_bytes()].concat();
            match read(bytes.as_slice(), &options) {
                Ok(_) => {}
                Err(ReadError::Malformed(errors)) => {
                    reported.extend(errors.listed().iter().map(ToString::to_string));
                }
                Err(error) => panic!("{end}: {error}"),
            }
        }
    }
    assert!(
        reported
            .iter()
            .any(|diagnostic| diagnostic == "line 1, column 31: expected a complete EDN value"),
        "{reported:#?}"
    );
}

#[test]
fn foreign_histories_may_repeat_indices_or_omit_invocations() {
    let load = |text: &str| read_str(text).expect("a history");
    let twice = load(
        "{:index 1 :type :invoke :process 0 :f :read} {:index 1 :type :ok :process 0 :f :read :value 3}",
    );
    assert_eq!(twice.history.ops().map(OpRef::index).collect::<Vec<_>>(), [0, 1]);
    assert!(twice.warnings.to_string().contains("index 1 was used before"), "{}", twice.warnings);
    let one =
        "{:index 0 :type :invoke :process 0 :f :read} {:index 1 :type :ok :process 0 :f :read}";
    let joined = read_str(&[one, one].join("\n"));
    assert!(joined.is_err_and(|error| error.to_string().contains("another history")));
    let ends = load("[{:type :ok :value [[:append :x 1]]} {:type :fail :value [[:append :x 2]]}]");
    let calls = [
        Call::completed(Position::new(0), Position::new(2), Outcome::Ok),
        Call::completed(Position::new(1), Position::new(3), Outcome::Fail),
    ];
    assert_eq!(ends.history.calls(), calls);
    assert!(ends.warnings.to_string().contains("count as concurrent"), "{}", ends.warnings);
    assert!(read_str("{:process 0 :type :ok :value [[:append :x 1]]}").is_err());
}

#[test]
fn edn_values_of_different_types_differ() {
    let text = r#"{:type :invoke :value [[1 2] #{1 2} {1 2} "a" :a a \a #"a" 1/2 "1/2"]}"#;
    let history = read_str(text).unwrap().history;
    let items = history.op(Position::new(0)).value().as_list().unwrap();
    for (i, a) in items.iter().enumerate() {
        for (j, b) in items.iter().enumerate() {
            assert_eq!((a == b, a.to_value() == b.to_value()), (i == j, i == j), "{a} and {b}");
        }
    }
}

#[test]
fn test_map_and_results_in_a_log_are_not_operations() {
    let log = "INFO\t[main] jepsen.core: Running test:\n {:final-generator\n  ({:type :info :f :heal})}\n\
               INFO\t[worker 0] jepsen.util: 0\t:invoke\t:write\t1\n\
               INFO\t[main] jepsen.core: {:stats {:ok-count 1,\n :fail-count 0},\n :op {:type :ok, :f :read}}\n";
    assert_eq!(ops(log), [event(0, OpType::Invoke, 0, "write", 1.into())]);
}
