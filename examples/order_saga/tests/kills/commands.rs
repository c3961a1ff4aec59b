//! Requests and errors: the command line, the line protocol, the data directories, and the work of an operator.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Parser;
use example_support::{free_ports, wait};
use tempfile::TempDir;

use crate::PROGRAM;
use crate::args::{Command as Invocation, CommandLine};
use crate::lines::Reply;
use crate::node::{PORTS, client_port};
use crate::processes::{Shop, ShopConfig};
use crate::shop::Role;

fn parsed(line: &str) -> Result<CommandLine, String> {
    let words = ["order-saga"].into_iter().chain(line.split(' '));
    CommandLine::try_parse_from(words).map_err(|error| error.to_string())
}

fn open() -> (TempDir, u16, Shop) {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_ports(PORTS + 1);
    let dir = directory.path().join("shop");
    let config = ShopConfig {
        program: PathBuf::from(PROGRAM),
        dir,
        port,
        through: None,
        disk_ms: |_| 0,
        is_reliable: true,
    };
    let shop = Shop::create(config).expect("the shop starts");
    (directory, port, shop)
}

fn error(shop: &Shop, role: Role, line: &str) -> String {
    match shop.ask(role, line) {
        Ok(Reply::Error(error)) => error,
        other => panic!("`{line}` got the reply {other:?}"),
    }
}

fn order(shop: &Shop, number: u64) -> String {
    let lines = shop
        .ask_until_answered(Role::Orders, &format!("order {number}"))
        .expect("the orders process replies");
    lines.concat()
}

fn place(shop: &Shop, what: &str) -> u64 {
    match shop.ask(Role::Orders, &format!("place {what}")) {
        Ok(Reply::Ok(_, number)) => number.parse().expect("a number"),
        other => panic!("{what} got the reply {other:?}"),
    }
}

fn await_end(shop: &Shop, number: u64, end: &str) {
    let line = wait("an order to end", || Some(order(shop, number)).filter(|line| !line.ends_with("open")));
    assert!(line.contains(end), "{line} does not contain {end}");
}

fn await_stuck(shop: &Shop, line: &str) {
    wait(line, || {
        let stuck = shop.ask_until_answered(Role::Orders, "stuck").expect("the orders process replies");
        stuck.iter().any(|listed| listed == line).then_some(())
    });
}

#[test]
fn command_line_errors_name_the_wrong_argument() {
    let command = |line| parsed(line).map(|line| line.command);
    assert!(matches!(command("node stock --dir d --port 7000"), Ok(Invocation::Node(_))));
    assert!(matches!(command("demo --orders 3"), Ok(Invocation::Demo(_))));
    let Ok(CommandLine { command: Invocation::Ask(request), port: 7000 }) =
        parsed("resolve 3 ship retry --port 7000")
    else {
        panic!("a request is not parsed");
    };
    assert_eq!(request.line(), (Role::Orders, "resolve 3 ship retry".to_owned()));
    for (line, expected) in [
        ("serve", "unrecognized subcommand 'serve'"),
        ("node --dir d", "<ROLE>"),
        ("init bakery --dir d", "[possible values: orders, stock, payment, shipping]"),
        ("init stock --dir d --seed 1", "unexpected argument '--seed'"),
        ("node stock", "--dir <DIR>"),
        ("node stock --dir", "a value is required for '--dir <DIR>'"),
        ("node stock --dir d --port 65530", "65530 is not in 1..=65521"),
        ("demo --orders none", "invalid value 'none' for '--orders <N>'"),
        ("demo --order 3", "a similar argument exists: '--orders'"),
        ("resolve 3 ship", "<RESOLUTION>"),
    ] {
        let error = parsed(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn impossible_requests_are_refused_with_a_remedy() {
    let (_directory, port, shop) = open();
    for (role, line, expected) in [
        (Role::Orders, "", "the requests are: place"),
        (Role::Orders, "place a alice", "the requests are: place"),
        (Role::Orders, "place a eve lamp 1 town", "`eve` is not a customer; use one of alice"),
        (Role::Orders, "place a alice lamp 0 town", "`0` is not a quantity"),
        (Role::Orders, "order 99", "there is no order 99"),
        (Role::Orders, "order x", "`x` is not the number of an order"),
        (Role::Orders, "cancel 99", "there is no order 99"),
        (Role::Orders, "resolve 99 ship retry", "`stuck` lists the stuck steps"),
        (Role::Orders, "resolve 1 fly retry", "`fly` is not a step; the steps are reserve"),
        (Role::Orders, "resolve 1 ship maybe", "`maybe` is not a resolution"),
        (Role::Stock, "void 1", "for payment also void"),
        (Role::Payment, "void 1", "nothing of order 1 waits to be voided"),
        (Role::Shipping, "mend moon", "the accounts are town, island"),
    ] {
        let error = error(&shop, role, line);
        assert!(error.contains(expected), "{line}: {error}");
    }
    let number = place(&shop, "a alice lamp 1 town");
    assert_eq!(place(&shop, "a alice lamp 1 town"), number, "a token names one order");
    let answer = error(&shop, Role::Orders, "place a alice lamp 2 town");
    assert!(answer.contains("take a new token"), "{answer}");
    await_end(&shop, number, "completed");
    let answer = error(&shop, Role::Orders, &format!("cancel {number}"));
    assert!(answer.contains("too late"), "{answer}");

    let mut stream = TcpStream::connect(("127.0.0.1", client_port(port, Role::Orders))).expect("it connects");
    stream.write_all(&[b'x'; 4096]).expect("it is sent");
    let mut answer = String::new();
    // The server may close the connection before everything is written.
    let _ = stream.read_to_string(&mut answer);
    assert!(answer.is_empty() || answer.starts_with("error a line is at most"), "{answer}");
    assert!(order(&shop, number).ends_with("completed"), "others are served");
}

#[test]
fn a_stuck_step_is_listed_until_an_operator_resolves_it() {
    let (_directory, _port, shop) = open();
    let island = place(&shop, "a alice lamp 1 island");
    let [by_hand, again] = ["b", "c"].map(|token| place(&shop, &format!("{token} dave unicorn 1 town")));
    await_stuck(&shop, &format!("stuck {island} ship do"));
    await_stuck(&shop, &format!("stuck {by_hand} authorise undo"));
    await_stuck(&shop, &format!("stuck {again} authorise undo"));
    // The step is listed again after a restart.
    shop.kill(&[Role::Orders]).expect("it runs");
    shop.start_process(Role::Orders).expect("it starts");
    shop.await_all().expect("it runs");
    await_stuck(&shop, &format!("stuck {island} ship do"));

    let ask = |role, line: &str| drop(shop.ask_until_answered(role, line).expect(line));
    let answer = error(&shop, Role::Orders, &format!("resolve {island} ship without-effect"));
    assert!(answer.contains("only a pivot"), "{answer}");
    let answer = error(&shop, Role::Orders, &format!("cancel {island}"));
    assert!(answer.contains("too late"), "{answer}");
    ask(Role::Payment, &format!("void {by_hand}"));
    ask(Role::Orders, &format!("resolve {by_hand} authorise succeeded"));
    await_end(&shop, by_hand, "compensated:refused-reserve");
    ask(Role::Payment, "mend dave");
    ask(Role::Orders, &format!("resolve {again} authorise retry"));
    await_end(&shop, again, "compensated:refused-reserve");
    ask(Role::Shipping, "mend island");
    ask(Role::Orders, &format!("resolve {island} ship retry"));
    await_end(&shop, island, "completed");
    assert_eq!(crate::audit::violations(&shop, &[]).expect("the books can be read"), Vec::<String>::new());
}

#[test]
fn an_order_that_is_given_up_names_its_effects() {
    let (_directory, _port, shop) = open();
    let island = place(&shop, "a alice lamp 1 island");
    await_stuck(&shop, &format!("stuck {island} ship do"));
    shop.ask_until_answered(Role::Orders, &format!("resolve {island} ship give-up")).expect("it is stuck");
    await_end(&shop, island, "given-up:reserve,authorise,capture,ship");
}

fn refused(args: &[&str]) -> String {
    let output = Command::new(PROGRAM).args(args).stdin(Stdio::null()).output();
    let output = output.expect("the program runs");
    assert!(!output.status.success(), "{args:?} was accepted");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_directory_in_use_or_of_another_process_is_refused() {
    let (directory, port, shop) = open();
    let (dir, free) = (directory.path().join("shop").join("stock"), free_ports(PORTS + 1).to_string());
    let dir = dir.to_str().expect("a plain path");
    let answer = refused(&["node", "stock", "--dir", dir, "--port", &free]);
    assert!(answer.contains("another process uses"), "{answer}");
    let other = directory.path().join("other");
    let other = other.to_str().expect("a plain path");
    let answer = refused(&["node", "stock", "--dir", other, "--port", &free]);
    assert!(answer.contains(&format!("order-saga init stock --dir {other}")), "{answer}");
    let created = Command::new(PROGRAM).args(["init", "stock", "--dir", other]).status();
    assert!(created.expect("the program runs").success());
    let answer = refused(&["init", "stock", "--dir", other]);
    assert!(answer.contains("exists: a process is created once"), "{answer}");
    let answer = refused(&["node", "stock", "--dir", other, "--port", &port.to_string()]);
    assert!(answer.contains("cannot listen for the other processes on port"), "{answer}");
    drop(shop);
    let answer = refused(&["node", "payment", "--dir", dir, "--port", &free]);
    assert!(answer.contains("belongs to process 2 of the shop, not to payment"), "{answer}");
    fs::write(format!("{dir}/books.redb"), "something else").expect("it can be written");
    let answer = refused(&["node", "stock", "--dir", dir, "--port", &free]);
    assert!(answer.contains("cannot open the database") && answer.contains("name another --dir"), "{answer}");
    let answer = refused(&["stuck", "--port", &free]);
    assert!(answer.contains("check that it runs, and --port"), "{answer}");
    let answer = refused(&["demo", "--dir", dir]);
    assert!(answer.contains("is not empty"), "{answer}");
}
