//! The derives of `quorate`: `Fields` for replicated records, and `Permute` for the symmetry reduction of the model checker.
//!
//! Do not depend on this package. The crate `quorate` exports each derive next to its trait: `quorate::crdt::Fields` with its
//! feature `derive`, and `quorate::id::Permute` with its feature `check`.

mod fields;
#[cfg(feature = "manual")]
mod manual;

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens as _, format_ident, quote};
use syn::{
    Attribute, Data, DeriveInput, Error, Fields, Generics, Result, Type, parse_macro_input, parse_quote,
};

/// Implements `quorate::crdt::Fields` for a struct of replicated types, which `quorate::crdt::Document` then replicates.
///
/// For a struct `Card` with a field `due_at`, it defines the enum `CardOp` with a variant `DueAt`, which holds an operation of that
/// field. The enum is `Clone` and `Debug`; `#[fields(op_derive(PartialEq, Serialize))]` on the struct derives more for it.
#[proc_macro_derive(Fields, attributes(fields))]
pub fn derive_fields(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    fields::implement(&input).unwrap_or_else(|error| error.to_compile_error()).into()
}

/// Implements `quorate::id::Permute` for a struct or an enum: renames the nodes in every field.
///
/// - `#[permute(skip)]` leaves a field as it is. Its type needs no `Permute`.
/// - Every type parameter that a visited field mentions gets the bounds `Permute` and `Clone`: values that others share
///   are copied before they are renamed.
///
/// Implement the trait by hand if renaming must do more than visit the fields. For example, a list that is sorted by
/// node must be sorted again.
#[proc_macro_derive(Permute, attributes(permute))]
pub fn derive_permute(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    implement(input).unwrap_or_else(|error| error.to_compile_error()).into()
}

/// Defines a module for each page below the folder `docs` of the calling package. Only for the documentation of `quorate`.
#[cfg(feature = "manual")]
#[doc(hidden)]
#[proc_macro]
pub fn manual(_input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let modules = read_manual().map(|manual| manual.modules());
    modules.unwrap_or_else(|error| quote!(::core::compile_error!(#error);)).into()
}

/// The text of `docs/README.md` in the calling package, with links to those modules.
#[cfg(feature = "manual")]
#[doc(hidden)]
#[proc_macro]
pub fn manual_index(_input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let index = read_manual().and_then(|manual| manual.index());
    index.unwrap_or_else(|error| quote!(::core::compile_error!(#error))).into()
}

#[cfg(feature = "manual")]
fn read_manual() -> std::result::Result<manual::Manual, String> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    manual::Manual::read(package.into())
}

fn implement(input: DeriveInput) -> Result<TokenStream> {
    let DeriveInput { ident, mut generics, data, .. } = input;
    let mut mentioned = Vec::new();
    let arms = match &data {
        Data::Struct(data) => vec![arm(&quote!(Self), &data.fields, &generics, &mut mentioned)?],
        Data::Enum(data) => {
            let variants = data.variants.iter().map(|variant| {
                let name = &variant.ident;
                arm(&quote!(Self::#name), &variant.fields, &generics, &mut mentioned)
            });
            variants.collect::<Result<_>>()?
        }
        Data::Union(data) => {
            return Err(Error::new(data.union_token.span, "a union does not know which field it holds"));
        }
    };
    add_bounds(&mut generics, &mentioned);
    let (parameters, arguments, bounds) = generics.split_for_impl();
    Ok(quote! {
        #[automatically_derived]
        impl #parameters ::quorate::id::Permute for #ident #arguments #bounds {
            #[inline]
            #[allow(unused_variables)]
            fn permute(&mut self, by: &::quorate::id::Permutation<'_>) {
                match *self {
                    #(#arms)*
                }
            }
        }
    })
}

/// The match arm that visits the fields of a struct or of one variant. Adds the names in their types to `mentioned`.
fn arm(
    path: &TokenStream,
    fields: &Fields,
    generics: &Generics,
    mentioned: &mut Vec<Ident>,
) -> Result<TokenStream> {
    let mut patterns = Vec::new();
    let mut calls = Vec::new();
    for (at, (field, member)) in fields.iter().zip(fields.members()).enumerate() {
        if !is_skipped(&field.attrs)? {
            let name = format_ident!("field_{at}");
            patterns.push(quote!(#member: ref mut #name));
            calls.push(if is_concrete_box(&field.ty, generics) {
                visit_box(&name)
            } else {
                quote!(::quorate::id::Permute::permute(#name, by);)
            });
            collect_names(field.ty.to_token_stream(), mentioned);
        }
    }
    Ok(quote!(#path { #(#patterns,)* .. } => { #(#calls)* }))
}

/// Whether this is a `Box` without generic parameters. With one, the compiler cannot know if the user has implemented the trait for it.
fn is_concrete_box(field: &Type, generics: &Generics) -> bool {
    let Type::Path(path) = field else { return false };
    let mut names = Vec::new();
    collect_names(field.to_token_stream(), &mut names);
    let mut parameters =
        generics.type_params().map(|it| &it.ident).chain(generics.const_params().map(|it| &it.ident));
    let is_generic = parameters.any(|parameter| names.iter().any(|name| name == parameter || name == "Self"));
    !is_generic && path.path.segments.last().is_some_and(|last| last.ident == "Box")
}

/// A method call tries the box first, and then its content. The method has a name of its own, so that no inherent `permute` is called.
fn visit_box(field: &Ident) -> TokenStream {
    quote!({
        trait BoxOrContent: ::quorate::id::Permute {
            fn permute_box_or_content(&mut self, by: &::quorate::id::Permutation<'_>) {
                ::quorate::id::Permute::permute(self, by);
            }
        }
        impl<T: ::quorate::id::Permute + ?::core::marker::Sized> BoxOrContent for T {}
        #field.permute_box_or_content(by);
    })
}

fn is_skipped(attributes: &[Attribute]) -> Result<bool> {
    let mut skipped = false;
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("permute")) {
        attribute.parse_nested_meta(|option| {
            skipped = option.path.is_ident("skip");
            if skipped { Ok(()) } else { Err(option.error("unknown option: there is only `skip`")) }
        })?;
    }
    Ok(skipped)
}

fn collect_names(tokens: TokenStream, names: &mut Vec<Ident>) {
    for token in tokens {
        match token {
            TokenTree::Ident(name) => names.push(name),
            TokenTree::Group(group) => collect_names(group.stream(), names),
            TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
    }
}

/// Bounds each type parameter that a visited field mentions.
fn add_bounds(generics: &mut Generics, mentioned: &[Ident]) {
    for parameter in generics.type_params_mut().filter(|parameter| mentioned.contains(&parameter.ident)) {
        parameter.bounds.push(parse_quote!(::quorate::id::Permute));
        parameter.bounds.push(parse_quote!(::core::clone::Clone));
    }
}
