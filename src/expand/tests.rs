//! Tests the expansion of sites whose files are in memory.
