//! Finds funnels in sorted events. Where windows overlap, the rules are Pinot's, so that moved reports keep their numbers.

use super::options::{Options, Output, Statistic};
use crate::aggregate::reader::Reader;
use crate::error::Result;
use crate::limits;
use crate::row::{array, double, string};
use crate::scalar::Scalar;
use segfmt::DataType;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Event<'a> {
    pub time: i64,
    /// Counted from 1; 0 is an event that matches no step.
    pub step: usize,
    /// Strings, each after its length.
    pub fields: &'a [u8],
}

pub(super) fn evaluate(options: &Options, events: &[Event]) -> Result<Scalar> {
    let mut windows = Windows { options, events, start: 0, end: 0 };
    match options.output {
        Output::MaxStep => Ok(Scalar::Int(max_step(windows)? as i32)),
        Output::MatchStep => {
            let reached = max_step(windows)?;
            array(DataType::Int, &mut (0..options.steps).map(|step| Scalar::Int((step < reached).into())))
        }
        Output::CompleteCount => {
            let mut total = 0i32;
            while let Some(window) = windows.advance()? {
                total = total.saturating_add(windows.consume_completions(window));
            }
            Ok(Scalar::Int(total))
        }
        Output::Durations => durations(windows),
        Output::Fields => fields(windows),
    }
}

/// A window starts at each first step, until one has reached the last event.
struct Windows<'a> {
    options: &'a Options,
    events: &'a [Event<'a>],
    start: usize,
    end: usize,
}

impl<'a> Windows<'a> {
    fn advance(&mut self) -> Result<Option<&'a [Event<'a>]>> {
        let (events, options) = (self.events, self.options);
        let first = (self.start..events.len()).find(|at| events[*at].step == 1).filter(|_| self.end < events.len());
        let Some(first) = first else { return Ok(None) };
        let is_outside = |at: &usize| {
            let since = |earlier: usize| events[*at].time.abs_diff(events[earlier].time);
            since(first) >= options.window || options.max_step_duration.is_some_and(|limit| since(at - 1) > limit)
        };
        self.start = first + 1;
        self.end = (self.end.max(self.start)..events.len()).find(is_outside).unwrap_or(events.len());
        limits::tick(self.end - first)?;
        Ok(Some(&events[first..self.end]))
    }

    /// Counts the complete funnels in a window. The next window starts no earlier than the last of them ends.
    fn consume_completions(&mut self, window: &[Event]) -> i32 {
        let (mut count, mut reached, mut previous) = (0, 0, None);
        for event in window {
            if interrupts(self.options, event, reached) {
                reached = 0;
            }
            let simultaneous = previous.replace(event.time) == Some(event.time);
            reached += usize::from(event.step == reached + 1 && !(simultaneous && self.options.strict_increase));
            if reached == self.options.steps {
                (count, reached) = (count + 1, 0);
                self.start += self.events[self.start..self.end].partition_point(|earlier| earlier.time < event.time);
            }
        }
        count
    }
}

fn interrupts(options: &Options, event: &Event, reached: usize) -> bool {
    (options.strict_deduplication && event.step == reached) || (options.strict_order && event.step != reached + 1)
}

fn progress(options: &Options, window: &[Event]) -> usize {
    let (mut reached, mut time) = (0, None);
    for event in window {
        if reached == options.steps || interrupts(options, event, reached) {
            break;
        }
        if event.step == reached + 1 && !(options.strict_increase && time == Some(event.time)) {
            (reached, time) = (event.step, Some(event.time));
        }
    }
    reached
}

fn max_step(mut windows: Windows) -> Result<usize> {
    let mut reached = 0;
    while reached < windows.options.steps
        && let Some(window) = windows.advance()?
    {
        reached = reached.max(progress(windows.options, window));
    }
    Ok(reached)
}

/// Each statistic of the time from each step to the next, over the complete funnels.
fn durations(mut windows: Windows) -> Result<Scalar> {
    let options = windows.options;
    let (mut durations, mut furthest) = (vec![Vec::new(); options.steps], 0);
    while let Some(window) = windows.advance()? {
        let reached = progress(options, window);
        furthest = furthest.max(reached);
        if reached == options.steps {
            limits::reserve(reached * size_of::<u64>())?;
            let mut events = window.iter();
            let times: Vec<i64> =
                (1..=reached).filter_map(|step| Some(events.find(|e| e.step >= step)?.time)).collect();
            durations.iter_mut().zip(times.windows(2)).for_each(|(all, pair)| all.push(pair[1].abs_diff(pair[0])));
        }
    }
    if windows.events.is_empty() || (furthest < options.steps && !options.statistics.contains(&Statistic::Count)) {
        durations.clear();
    }
    durations.iter_mut().for_each(|all| all.sort_unstable());
    let mut values = durations.iter().enumerate().flat_map(|(step, all)| {
        let total: f64 = all.iter().map(|duration| *duration as f64).sum();
        options.statistics.iter().map(move |statistic| {
            double(match statistic {
                Statistic::Count => f64::from(step < furthest),
                _ if all.is_empty() => 0.0,
                Statistic::Average => total / all.len() as f64,
                Statistic::Percentile(p) => all[((all.len() as f64 * p / 100.0) as usize).min(all.len() - 1)] as f64,
            })
        })
    });
    array(DataType::Double, &mut values)
}

/// A header with the number of complete funnels and the number of values of each, then those values.
fn fields(mut windows: Windows) -> Result<Scalar> {
    let (options, mut funnels, mut values) = (windows.options, 0, Vec::new());
    while let Some(window) = windows.advance()? {
        for _ in 0..windows.consume_completions(window) {
            funnels += 1;
            limits::tick(window.len())?;
            let mut events = window.iter();
            for event in (1..=options.steps).filter_map(|step| events.find(|event| event.step == step)) {
                limits::reserve(event.fields.len() + options.fields * size_of::<Scalar>())?;
                let mut reader = Reader(event.fields);
                while !reader.0.is_empty() {
                    values.push(string(&String::from_utf8_lossy(reader.sized()?)));
                }
            }
        }
    }
    let header = format!("{funnels}{}", format!(", {}", options.steps * options.fields).repeat(funnels));
    array(DataType::String, &mut (!windows.events.is_empty()).then(|| string(&header)).into_iter().chain(values))
}
