//! The service registry and settings on real nodes.

use std::collections::BTreeMap;

use quorate::coordination::keyspace::{Get, KeyRange};
use quorate::coordination::{Instance, RecipeError, Roster};
use quorate::driver::coordination::Observer;
use serde::{Deserialize, Serialize};

use crate::fixture::{Fixture, PATIENCE, eventually};

fn next<T>(observer: &mut Observer<T>) -> Result<T, RecipeError> {
    observer.wait_timeout(PATIENCE).expect("a change")
}

fn until(observer: &mut Observer<Roster>, is_expected: impl Fn(&Roster) -> bool) -> Roster {
    loop {
        let (before, roster) = (observer.revision(), next(observer).unwrap());
        assert!(roster.revision > before);
        if is_expected(&roster) {
            return roster;
        }
    }
}

#[test]
fn an_instance_is_found_changes_and_returns_after_a_loss() {
    let fixture = Fixture::new(3);
    let [a, b, c] = &fixture.nodes[..] else { unreachable!() };
    let mut instance = Instance::new("10.0.0.1:80").weight(3).metadata("version", "a=b é");
    let registration = a.register("shop", instance.clone()).wait().unwrap();
    let _nested = a.register("shop/admin", Instance::new("10.0.0.2:80")).wait().unwrap();
    let mut shop = b.discover("shop");
    assert_eq!(next(&mut shop).unwrap().instances, [instance.clone()]);

    registration.set_healthy(false).wait().unwrap();
    instance.is_healthy = false;
    assert_eq!(until(&mut shop, |roster| roster.instances == [instance.clone()]).healthy().count(), 0);
    let invalid = registration.update(|instance| instance.address.clear()).wait();
    assert!(matches!(invalid, Err(RecipeError::Invalid(_))));

    let lease = c.range(Get::prefix("services/shop/")).wait().unwrap().entries[0].lease().unwrap();
    let revoked = c.revoke(lease).wait().unwrap();
    until(&mut shop, |roster| roster.revision > revoked && roster.instances == [instance.clone()]);
    c.delete(KeyRange::prefix("services/")).wait().unwrap();
    let deleted = c.status().wait().unwrap().revision;
    until(&mut shop, |roster| roster.revision >= deleted && roster.instances == [instance.clone()]);
    eventually("the registration", || registration.check().ok());

    registration.deregister().wait().unwrap();
    until(&mut shop, |roster| roster.instances.is_empty());
}

#[test]
fn a_view_survives_a_compaction_and_an_unreadable_entry() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    node.put("services/shop/old", "10.0.0.1:80").wait().unwrap();
    let mut shop = node.discover("shop");
    assert_eq!(next(&mut shop).unwrap().instances.len(), 1);
    node.delete("services/shop/old").wait().unwrap();
    node.put("services/shop/bad", "10.0.0.3:80\nweight=heavy").wait().unwrap();
    let revision = node.put("services/shop/new", "10.0.0.2:80\r\nweight = 2\r\n").wait().unwrap();
    node.compact(revision).wait().unwrap();
    let roster = next(&mut shop).unwrap();
    assert_eq!(roster.instances, [Instance::new("10.0.0.2:80").weight(2)]);
    assert!(
        roster.unreadable[0].to_string().contains("\"services/shop/bad\" is unreadable (weight is \"heavy\"")
    );
}

#[test]
fn the_text_of_an_instance_is_pinned() {
    let mut instance = Instance::new("db1:5432").weight(2).metadata("version", "1.4");
    (instance.is_healthy, instance.priority, instance.domain) = (false, 1, "zone-a/rack-1".into());
    let text = include_str!("instance.txt");
    assert_eq!((instance.to_text().unwrap().as_str(), text.parse()), (text, Ok(instance)));
    for (name, value) in [("weight", "9"), ("a=b", ""), ("", ""), ("note", "x\nhealthy=false")] {
        assert_eq!(Instance::new("a:1").metadata(name, value).to_text().unwrap_err().field, "metadata");
    }
}

#[test]
fn text_from_other_clients_is_not_misread() {
    assert!(!"a:1\nHealthy=false".parse::<Instance>().unwrap().is_healthy);
    assert_eq!(Instance::new("a:1").metadata("Weight", "9").to_text().unwrap_err().field, "metadata");
    assert_eq!(r#"{"Addr":"a:1"}"#.parse::<Instance>().unwrap_err().field, "address");
}

#[test]
fn an_unreadable_setting_names_the_cause() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let error = || node.setting::<Limits>("limits").get().wait().unwrap_err().to_string();
    node.put("limits", "100").wait().unwrap();
    assert!(error().contains("not written by `Setting::set`"), "{}", error());
    node.setting("limits").set(&100).wait().unwrap();
    assert!(error().contains("Limits`"), "{}", error());
    node.setting("limits").set(&NewerLimits { burst: Some(1), requests: BTreeMap::new() }).wait().unwrap();
    assert!(error().contains("newer release"), "{}", error());
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Limits {
    requests: BTreeMap<String, u32>,
}

#[derive(Serialize, Deserialize)]
struct NewerLimits {
    burst: Option<u32>,
    requests: BTreeMap<String, u32>,
}

#[test]
fn a_setting_is_watched_and_a_bad_value_is_reported_once() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let (setting, limits) = (node.setting::<Limits>("limits"), Limits { requests: [("a".into(), 5)].into() });
    let mut observer = setting.watch();
    assert_eq!(next(&mut observer), Ok(None));
    node.put("limits", "typed by hand").wait().unwrap();
    assert!(matches!(next(&mut observer), Err(RecipeError::Unreadable { key, .. }) if key == b"limits"));
    setting.set(&limits).wait().unwrap();
    assert_eq!(next(&mut observer), Ok(Some(limits)));
    assert_eq!(node.get("limits").wait().unwrap().unwrap().value(), include_bytes!("setting.bin"));
    let newer = node.setting::<NewerLimits>("limits").get().wait().unwrap().unwrap();
    assert_eq!((newer.burst, newer.requests["a"]), (None, 5));
    node.delete("limits").wait().unwrap();
    assert_eq!(next(&mut observer), Ok(None));
    let unsupported = node.setting("nested").set(&Some(None::<u8>)).wait();
    assert!(matches!(unsupported, Err(RecipeError::Invalid(_))));
    fixture.stop(0);
    assert!(matches!(next(&mut observer), Err(RecipeError::Unavailable(_))));
}
