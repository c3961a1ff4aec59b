//! When one resource is scanned, and what follows from its lists.

use std::collections::BTreeMap;

use quorate::commit::TxId;
use quorate::commit::participant::Request::QueryOutcome;
use quorate::internal::commit::Slot;
use quorate::time::Time;

use super::{Expected, Reference, Report};
use crate::generated::commit::hosted::resources::Listing;

#[derive(Debug, Default)]
pub(super) struct Scans {
    pub(super) due: Time,
    is_listing: bool,
    /// The unknown branches of the first list, while the second one is made.
    suspects: Option<Vec<TxId>>,
    survey_due: Time,
    is_survey: bool,
    /// The branches of other stores in the last survey, since when they are listed, and whether they are reported.
    foreign: BTreeMap<String, (Time, bool)>,
}

impl Scans {
    /// Begins a scan if one is due, and returns whether it is a survey.
    pub(super) fn begin(&mut self, now: Time) -> Option<bool> {
        if self.is_listing || now < self.due {
            return None;
        }
        self.is_listing = true;
        self.is_survey = now >= self.survey_due;
        Some(self.is_survey)
    }
}

impl Reference {
    /// A list has arrived. `None` if it has failed.
    pub(in super::super) fn listed(&mut self, slot: Slot, listing: Option<&Listing>, now: Time) {
        let resource = self.resources.get_mut(&slot).unwrap();
        let suspects = resource.scans.suspects.take();
        resource.scans.is_listing = false;
        let Some(listing) = listing else {
            resource.scans.due = now;
            return self.expected.push(Expected::Report(Report::Failed(resource.name.into(), None)));
        };
        resource.scans.due = now.after(self.limits.scan_interval);
        let mut unknown = listing.own.clone();
        unknown.retain(|tx| resource.calls.as_ref().is_some_and(|calls| !calls.knows(*tx)));
        if let Some(suspects) = suspects {
            unknown.retain(|tx| suspects.contains(tx));
            self.expected.extend(unknown.into_iter().map(|tx| Expected::Submit(slot, QueryOutcome { tx })));
        } else if !unknown.is_empty() {
            resource.scans.is_listing = true;
            resource.scans.suspects = Some(unknown);
            self.expected.push(Expected::List { slot, is_survey: resource.scans.is_survey });
        }
        if resource.scans.is_survey {
            self.surveyed(slot, &listing.foreign, now);
        }
    }

    fn surveyed(&mut self, slot: Slot, foreign: &[String], now: Time) {
        let resource = self.resources.get_mut(&slot).unwrap();
        let scans = &mut resource.scans;
        scans.survey_due = now.after(12 * self.limits.scan_interval);
        scans.foreign.retain(|id, _| foreign.contains(id));
        for id in foreign {
            let (since, is_reported) = scans.foreign.entry(id.clone()).or_insert((now, false));
            let due = since.after(self.limits.vote_timeout);
            if now < due {
                scans.survey_due = scans.survey_due.min(due);
            } else if !std::mem::replace(is_reported, true) {
                self.expected.push(Expected::Report(Report::Foreign(resource.name.into(), id.clone())));
            }
        }
    }
}
