//! Adjusts source positions after an edit. When a piece of the text is parsed separately, its
//! positions are relative to the start of the piece. This module also converts such positions to
//! positions in the whole text.

use std::sync::Arc;

use quorate_base::diag::Span;
use quorate_base::spec::CollectRule;
use quorate_resources::graph::{EdgeSpec, ResourceSpec};

/// Moves source positions by a number of bytes and lines. Columns need no adjustment, because the
/// text is only cut at line boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shift {
    /// A byte offset in the old text. Only positions at or after this offset are adjusted.
    pub(crate) from: usize,
    pub(crate) bytes: isize,
    pub(crate) lines: isize,
}

impl Shift {
    pub(crate) fn byte(self, byte: &mut usize) {
        if *byte >= self.from {
            *byte = byte.saturating_add_signed(self.bytes);
        }
    }

    pub(crate) fn span(self, span: &mut Span) {
        if span.start >= self.from {
            span.line = span.line.saturating_add_signed(self.lines);
            span.start = span.start.saturating_add_signed(self.bytes);
            span.end = span.end.saturating_add_signed(self.bytes);
        }
    }

    pub(crate) fn resource(self, one: &mut ResourceSpec) {
        self.span(&mut one.span);
        one.field_spans.iter_mut().for_each(|(_, span)| self.span(span));
        for receive in one.receives.values_mut() {
            self.span(&mut receive.span);
            self.span(&mut receive.from_span);
        }
    }

    pub(crate) fn edge(self, edge: &mut EdgeSpec) {
        self.span(&mut edge.from_span);
        self.span(&mut edge.to_span);
    }

    pub(crate) fn rule(self, rule: &mut CollectRule) {
        match rule {
            CollectRule::Legacy { span, .. } => self.span(span),
            CollectRule::Full(rule) => self.span(&mut Arc::make_mut(rule).span),
        }
    }
}

/// The number of line breaks in a text.
pub(crate) fn breaks(text: &str) -> isize {
    text.bytes().filter(|byte| *byte == b'\n').count().cast_signed()
}
