//! Planted bugs: deliberate faults in the code, to check that the tests detect them.
//!
//! Each crate lists its own in `planted.rs`. A bug is one short condition beside the rule that it
//! breaks. Without the crate's feature `planted` that condition is a constant `false`, and nothing
//! of the bug is left in the product.

/// Declares a crate's `Bug`, `plant` and `planted`. Each bug has a variant, a name that is unique
/// in the workspace, and a sentence that says which rule it breaks.
#[macro_export]
macro_rules! planted_bugs {
    ($( $bug:ident $name:literal $what:literal; )*) => {
        /// A bug that can be planted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $( #[doc = $what] $bug, )*
        }

        impl Bug {
            /// All bugs of this crate.
            pub const ALL: &[Self] = &[$( Self::$bug, )*];

            /// The bug's name, in kebab case.
            pub const fn name(self) -> &'static str {
                match self { $( Self::$bug => $name, )* }
            }

            /// What is wrong and which rule that breaks, in one sentence.
            pub const fn describe(self) -> &'static str {
                match self { $( Self::$bug => $what, )* }
            }
        }

        impl From<Bug> for &'static str {
            fn from(bug: Bug) -> Self {
                bug.name()
            }
        }

        /// Activates a bug for the current thread; `None` deactivates it.
        #[cfg(feature = "planted")]
        pub fn plant(bug: Option<Bug>) {
            $crate::plant_named(bug.map(Bug::name));
        }

        /// Whether this bug is planted.
        #[cfg(feature = "planted")]
        #[inline]
        pub fn planted(bug: Bug) -> bool {
            $crate::planted_name().is_some_and(|name| name == bug.name())
        }

        /// Whether this bug is planted: never, in this build.
        #[cfg(not(feature = "planted"))]
        #[inline(always)]
        pub const fn planted(_: Bug) -> bool {
            false
        }
    };
}

#[cfg(feature = "planted")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Activates a bug of any crate, by name, for the current thread; `None` deactivates it.
#[cfg(feature = "planted")]
pub fn plant_named(name: Option<&'static str>) {
    PLANTED.set(name);
}

/// The name of the bug that is planted in this thread.
#[cfg(feature = "planted")]
#[inline]
pub fn planted_name() -> Option<&'static str> {
    PLANTED.get()
}
