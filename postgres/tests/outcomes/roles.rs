//! Only the owner of a prepared transaction may end it, and the statements of a branch can change their role.

use crate::fixture::{Fixture, abort, assert_fails, branch, commit, entries, prepare, text};

pub(crate) fn a_branch_that_changes_its_role_ends(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    let variants = [
        ("", "SET LOCAL ROLE tenant", "bank"),
        ("", "SET ROLE tenant", "bank"),
        (
            "",
            "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT set_config('role', 'tenant', true)",
            "bank",
        ),
        ("options='-c role=tenant'", "SET LOCAL ROLE NONE", "tenant"),
        ("user=postgres", "SET SESSION AUTHORIZATION tenant", "postgres"),
    ];
    for ((more, change, owner), number) in variants.into_iter().zip(1..) {
        let database = fixture.connect(more);
        prepare(&database, number, change).unwrap();
        assert_eq!(text(&mut admin, "SELECT owner FROM pg_prepared_xacts"), owner, "{change}");
        commit(&database, number).unwrap();
        prepare(&database, number + 10, change).unwrap();
        abort(&database, number + 10).unwrap();

        // The role does not reach the next call, even if it was set outside of the transaction.
        prepare(&database, number + 20, "COMMIT; SET ROLE tenant; COMMIT; SELECT 1 / 0").unwrap_err();
        let user = database.transaction(async |client| {
            Ok(client.query_one("SELECT current_user::text", &[]).await?.get::<_, String>(0))
        });
        assert_eq!(user.wait().unwrap(), owner, "{change}");
    }
    assert_eq!(entries(&mut admin), [1, 2, 3, 4, 5]);
}

pub(crate) fn deferred_triggers_run_in_the_role_of_the_branch(fixture: &mut Fixture) {
    let schema = "CREATE TABLE audited (name text); GRANT ALL ON audited TO tenant;
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN UPDATE audited SET name = current_user; RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON audited INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION audit()";
    fixture.admin().batch_execute(schema).unwrap();
    let database = fixture.connect("");
    prepare(&database, 1, "SET LOCAL ROLE tenant; INSERT INTO audited DEFAULT VALUES").unwrap();
    commit(&database, 1).unwrap();
    assert_eq!(text(&mut fixture.admin(), "SELECT name FROM audited"), "tenant");
}

/// The end of the transaction is already sent when such a trigger fails, and the server answers that end without an error.
pub(crate) fn a_deferred_trigger_that_fails_ends_nothing(fixture: &mut Fixture) {
    let schema = "CREATE TABLE once (number int UNIQUE INITIALLY DEFERRED); GRANT ALL ON once TO tenant";
    let mut admin = fixture.admin();
    admin.batch_execute(schema).unwrap();
    let database = fixture.connect("");
    for savepoint in ["", "SAVEPOINT open"] {
        let work = format!(
            "INSERT INTO entry VALUES (0); {savepoint}; SET LOCAL ROLE tenant; INSERT INTO once VALUES (1), (1)"
        );
        assert_fails(prepare(&database, 1, &work), "duplicate key");
        let call = database.transaction(async move |client| Ok(client.batch_execute(&work).await?));
        assert_fails(call.wait().map_err(Into::into), "duplicate key");
    }
    prepare(&database, 2, "").unwrap();
    commit(&database, 2).unwrap();
    assert_eq!(entries(&mut admin), [2]);
    assert_eq!(text(&mut admin, "SELECT count(*) FROM pg_prepared_xacts"), "0");
}

/// `SET CONSTRAINTS ALL IMMEDIATE` would refuse the child, which precedes its parent.
pub(crate) fn a_deferred_trigger_can_use_a_deferred_constraint(fixture: &mut Fixture) {
    let schema = "CREATE TABLE request (id int); CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (id int REFERENCES parent INITIALLY DEFERRED);
        GRANT ALL ON request, parent, child TO bank;
        CREATE FUNCTION expand() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO child VALUES (NEW.id); INSERT INTO parent VALUES (NEW.id); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER expand AFTER INSERT ON request INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION expand()";
    fixture.admin().batch_execute(schema).unwrap();
    let database = fixture.connect("");
    prepare(&database, 1, "INSERT INTO request VALUES (7)").unwrap();
    commit(&database, 1).unwrap();
    assert_eq!(text(&mut fixture.admin(), "SELECT id FROM child"), "7");
}

/// A `SET LOCAL` hides a plain `SET` until the transaction ends.
pub(crate) fn a_hidden_setting_reaches_no_later_call(fixture: &mut Fixture) {
    let variants = [
        ("", "SET ROLE tenant; SET LOCAL ROLE NONE"),
        ("", "SET synchronous_commit = local; SET LOCAL synchronous_commit = on"),
        ("options='-c synchronous_commit=off'", "RESET synchronous_commit"),
    ];
    for ((more, change), number) in variants.into_iter().zip(1..) {
        let database = fixture.connect(more);
        prepare(&database, number, change).unwrap();
        // The session of that branch is reserved for commits until another call has ended.
        database.transaction(async |_| Ok(())).wait().unwrap();
        let settings = database.transaction(async |client| {
            let query = "SELECT current_user || ' ' || current_setting('synchronous_commit')";
            Ok(client.query_one(query, &[]).await?.get::<_, String>(0))
        });
        assert_eq!(settings.wait().unwrap(), "bank on", "{change}");
    }
}

/// An earlier release has left such branches behind.
pub(crate) fn a_branch_that_another_role_owns_ends(fixture: &mut Fixture) {
    let mut admin = fixture.admin();
    for number in [1, 2] {
        let work = format!("BEGIN; SET LOCAL ROLE tenant; INSERT INTO entry VALUES ({number})");
        admin.batch_execute(&format!("{work}; PREPARE TRANSACTION '{}'", branch(number))).unwrap();
    }
    let database = fixture.connect("");
    commit(&database, 1).unwrap();
    abort(&database, 2).unwrap();
    prepare(&database, 3, "INSERT INTO entry SELECT 4 WHERE current_user <> 'bank'").unwrap();
    commit(&database, 3).unwrap();
    assert_eq!(entries(&mut admin), [1, 3]);
    assert_eq!(text(&mut admin, "SELECT count(*) FROM pg_prepared_xacts"), "0");
}
