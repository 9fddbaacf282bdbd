//! Scripts' `bit`: numbers as 32 bits.

use mlua::{Lua, Table, Value, Variadic};

use super::numbers::truncated;
use super::{Failed, Results, fallible, number_at};

/// The functions of the library.
pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let add = |name: &str, function: fn(&[i32]) -> i32, least: usize| {
        table.set(
            name,
            fallible(lua, move |_, args: Variadic<Value>| {
                let bits = all_bits(&args)?;
                if bits.len() < least {
                    return Err(format!("bad argument #{least} (number expected, got no value)").into());
                }
                Ok(f64::from(function(&bits)).into())
            })?,
        )
    };
    add("tobit", |bits| bits[0], 1)?;
    add("bnot", |bits| !bits[0], 1)?;
    add("bswap", |bits| bits[0].swap_bytes(), 1)?;
    add("band", |bits| bits.iter().fold(-1, |all, bits| all & bits), 1)?;
    add("bor", |bits| bits.iter().fold(0, |all, bits| all | bits), 1)?;
    add("bxor", |bits| bits.iter().fold(0, |all, bits| all ^ bits), 1)?;
    add("lshift", |bits| bits[0] << (bits[1] & 31), 2)?;
    add("rshift", |bits| (bits[0].cast_unsigned() >> (bits[1] & 31)).cast_signed(), 2)?;
    add("arshift", |bits| bits[0] >> (bits[1] & 31), 2)?;
    add("rol", |bits| bits[0].rotate_left((bits[1] & 31).cast_unsigned()), 2)?;
    add("ror", |bits| bits[0].rotate_right((bits[1] & 31).cast_unsigned()), 2)?;
    table.set("tohex", fallible(lua, to_hex)?)?;
    Ok(table)
}

/// The lowest 32 bits of a number, rounded to the nearest integer.
fn to_bits(number: f64) -> i32 {
    const ALL: f64 = 4_294_967_296.0;
    let low = number.round_ties_even().rem_euclid(ALL);
    u32::try_from(truncated(low)).unwrap_or(0).cast_signed()
}

fn all_bits(args: &[Value]) -> Result<Vec<i32>, Failed> {
    (0..args.len()).map(|at| Ok(to_bits(number_at(args, at)?))).collect()
}

fn to_hex(lua: &Lua, args: Variadic<Value>) -> Result<Results, Failed> {
    let bits = all_bits(&args)?;
    let Some(number) = bits.first() else {
        return Err("bad argument #1 to 'tohex' (number expected, got no value)".into());
    };
    let digits = bits.get(1).copied().unwrap_or(8);
    let (len, is_upper) = (digits.unsigned_abs().min(8) as usize, digits < 0);
    let text = if is_upper { format!("{number:08X}") } else { format!("{number:08x}") };
    Ok(Value::String(lua.create_string(&text[8 - len..])?).into())
}
