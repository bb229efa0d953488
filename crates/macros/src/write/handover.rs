//! The callbacks that the option `handover` stands for, and the error for a kind that has neither.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;

use crate::read::{Handover, Kind};

/// Fails to compile if the kind has fields, and does not say whether they move. A macro on an `impl` block sees no
/// fields, so a constant looks at the size of the type.
pub(super) fn demand_choice(kind: &Kind) -> Option<TokenStream> {
    let has_chosen = kind.options.handover.is_some() || kind.overridden("prepare_handover").is_some();
    if has_chosen || kind.options.has_mistake {
        return None;
    }

    let ty = kind.ty();
    let allow = super::allow_lints(kind);
    let text = format!(
        "`{}` has fields, so say whether they move with the child: add the option `handover` to keep them, or \
         `handover = false` to begin again from `start` in each move and deployment",
        kind.item_name("")
    );
    let check = quote_spanned!(ty.span()=> ::core::assert!(::core::mem::size_of::<#ty>() == 0, #text));
    Some(quote!(#allow const _: () = #check;))
}

pub(super) fn callbacks(kind: &Kind) -> Option<TokenStream> {
    let (moved, shown, kept) = match kind.options.handover.as_ref()? {
        Handover::Whole { kept } => (quote!(*self), quote!(__child), &kept[..]),
        Handover::Only(field) => (quote!(self.#field), quote!(&__child.#field), &[][..]),
        Handover::Nothing => return None,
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
