//! The callbacks that the option `handover` stands for.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;

use crate::read::{Handover, Kind};

pub(super) fn callbacks(kind: &Kind) -> Option<TokenStream> {
    let (moved, kept) = match kind.options.handover.as_ref()? {
        Handover::Whole { kept } => (quote!(*self), &kept[..]),
        Handover::Only(field) => (quote!(self.#field), &[][..]),
    };
    let shown = match kind.options.handover.as_ref()? {
        Handover::Whole { .. } => quote!(__child),
        Handover::Only(field) => quote!(&__child.#field),
    };
    let helpers = quote_spanned!(kind.ty().span()=> ::process_hub::__private::Moved);
    Some(quote! {
        fn __show_moved(__to: &mut impl ::process_hub::__private::MovedType) {
            #helpers::show::<Self>(|__child| #shown, __to);
        }

        async fn prepare_handover(
            &mut self,
            _: &mut ::process_hub::Context<Self>,
        ) -> ::core::result::Result<::core::option::Option<::process_hub::State>, ::process_hub::ChildError> {
            #helpers::save(&#moved).map(::core::option::Option::Some)
        }

        async fn accept_handover(
            &mut self,
            __state: ::process_hub::State,
            _: &mut ::process_hub::Context<Self>,
        ) -> ::core::result::Result<(), ::process_hub::ChildError> {
            let __started = &mut #helpers::replace(&mut #moved, &__state)?;
            #(::core::mem::swap(&mut self.#kept, &mut __started.#kept);)*
            ::core::result::Result::Ok(())
        }
    })
}
