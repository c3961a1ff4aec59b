//! `#[derive(Fields)]`: the fields of a replicated record, and the operations on them.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DeriveInput, Error, Fields, Path, Result};

pub(crate) fn implement(input: &DeriveInput) -> Result<TokenStream> {
    let DeriveInput { ident, vis, generics, data, attrs } = input;
    let fields = named_fields(ident, data)?;
    if !generics.params.is_empty() {
        return Err(Error::new(generics.span(), "a record has no generic parameters: name the types"));
    }
    let members: Vec<&Ident> = fields.iter().filter_map(|field| field.ident.as_ref()).collect();
    let types: Vec<_> = fields.iter().map(|field| &field.ty).collect();
    let names: Vec<String> = members.iter().map(|member| member.unraw().to_string()).collect();
    let variants = members.iter().map(|member| variant(member)).collect::<Result<Vec<_>>>()?;
    let docs = names.iter().map(|name| format!("Changes the field `{name}`."));
    let (op, doc) = (format_ident!("{ident}Op"), format!("An operation on one field of [`{ident}`]."));
    let derives = op_derives(attrs)?;

    let columns = names.iter().zip(&members).zip(&types).map(|((name, member), ty)| {
        let column = quote_spanned! {ty.span()=>
            &::quorate::crdt::derived::Accessor::<Self, #ty> {
                name: #name,
                get: |record| &record.#member,
                get_mut: |record| &mut record.#member,
            }
        };
        (name, column)
    });
    let mut columns: Vec<_> = columns.collect();
    columns.sort_by_key(|(name, _)| *name);
    let columns = columns.iter().map(|(_, column)| column);

    Ok(quote! {
        #[doc = #doc]
        #[derive(::core::clone::Clone, ::core::fmt::Debug, #(#derives),*)]
        #[allow(dead_code)]
        #vis enum #op {
            #(#[doc = #docs] #variants(<#types as ::quorate::crdt::DotStore>::Op),)*
        }

        #[automatically_derived]
        impl ::quorate::crdt::Fields for #ident {
            type Op = #op;

            const COLUMNS: &'static [&'static dyn ::quorate::crdt::derived::Column<Self>] = &[#(#columns),*];

            fn apply_to_field(
                &mut self,
                op: #op,
                change: &mut ::quorate::crdt::Change<'_>,
            ) -> ::core::result::Result<Self, ::quorate::crdt::Refusal> {
                let mut delta = <Self as ::core::default::Default>::default();
                match op {
                    #(#op::#variants(op) => {
                        delta.#members = ::quorate::crdt::DotStore::apply(&mut self.#members, op, change)?;
                    })*
                }
                ::core::result::Result::Ok(delta)
            }

            fn serialize_stores<M: ::quorate::crdt::derived::SerializeStruct>(
                &self,
                fields: &mut M,
            ) -> ::core::result::Result<(), M::Error> {
                #(if !::quorate::crdt::DotStore::is_empty(&self.#members) {
                    fields.serialize_field(#names, &self.#members)?;
                })*
                ::core::result::Result::Ok(())
            }

            fn serialize_plain<M: ::quorate::crdt::derived::SerializeMap>(
                &self,
                map: &mut M,
            ) -> ::core::result::Result<(), M::Error> {
                #(map.serialize_entry(#names, &::quorate::crdt::Plain::plain(&self.#members))?;)*
                ::core::result::Result::Ok(())
            }
        }
    })
}

fn named_fields<'a>(record: &Ident, data: &'a Data) -> Result<&'a Fields> {
    match data {
        Data::Struct(data) if matches!(data.fields, Fields::Named(_)) && !data.fields.is_empty() => {
            Ok(&data.fields)
        }
        _ => Err(Error::new(record.span(), "a record is a struct with named fields")),
    }
}

/// `DueAt` for `due_at`.
fn variant(member: &Ident) -> Result<Ident> {
    let mut name = String::new();
    for word in member.unraw().to_string().split('_') {
        let mut letters = word.chars();
        name.extend(letters.next().into_iter().flat_map(char::to_uppercase).chain(letters));
    }
    let problem =
        |_| Error::new(member.span(), format!("`{name}` cannot name an operation: rename the field"));
    syn::parse_str(&name).map_err(problem)
}

/// The traits in `#[fields(op_derive(..))]`.
fn op_derives(attributes: &[Attribute]) -> Result<Vec<Path>> {
    let mut derives = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("fields")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("op_derive") {
                return Err(option.error("unknown option: there is only `op_derive`"));
            }
            option.parse_nested_meta(|derive| {
                derives.push(derive.path);
                Ok(())
            })
        })?;
    }
    Ok(derives)
}
