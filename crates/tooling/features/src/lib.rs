//! A package without code, whose dependencies enable every feature that the programs and the tests use.
//!
//! Cargo unifies the features of the selected packages only. xtask selects this package in every quick build, so one
//! program, the tests of one crate and all tests share their artifacts. Selecting it compiles nothing.
//! `cargo xtask lint` names a feature that is missing here.
