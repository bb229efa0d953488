//! Macros that turn a list of declarations into code that uses them. The code is compiled and never called.

/// Stands for a value of any type, in code that is never called.
pub fn any<T>() -> T {
    unreachable!("this code is only compiled")
}

/// Writes a literal of each struct: the struct has exactly these public fields, with these types.
#[macro_export]
macro_rules! structs {
    ($($name:ident { $($field:tt: $type:ty),* $(,)? })*) => {
        $(const _: fn() -> $name = || $name { $($field: $crate::any::<$type>()),* };)*
    };
}

/// Reads these fields of each struct. The struct may have others.
#[macro_export]
macro_rules! fields {
    ($($name:ty { $($field:ident: $type:ty),* $(,)? })*) => {
        $(const _: fn(&$name) = |value| { $(let _: &$type = &value.$field;)* };)*
    };
}

/// Constructs these variants of each enum. The enum may have others.
#[macro_export]
macro_rules! variants {
    ($($name:ident {
        $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(,)?
    })*) => {
        $($(const _: fn() -> $name =
            || $name::$variant $(($($crate::any::<$item>()),*))? $({ $($field: $crate::any::<$type>()),* })?;)*)*
    };
}

/// Like `variants!`, and matches each enum without a wildcard: the enum has no other variants.
#[macro_export]
macro_rules! enums {
    ($($name:ident {
        $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(,)?
    })*) => {$(
        $crate::variants! { $name { $($variant $(($($item),*))? $({ $($field: $type),* })?),* } }
        const _: fn(&$name) = |value| match value { $($name::$variant { .. } => {})* };
    )*};
}

/// Calls each method with arguments of these types, and checks the type of its result. `_` stands for an iterator.
#[macro_export]
macro_rules! signatures {
    ($($name:ident::$method:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        $(const _: fn() = || { let _ $(: $result)? = $name::$method($($crate::any::<$argument>()),*); };)*
    };
}
