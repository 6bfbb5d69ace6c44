"""BEGIN TRANSACTION blocks."""

from dataclasses import replace

from ..statement import MUTATION, TABLE, Comparison, Element, Items, Node, Tag, flatten, optional
from .context import COMPARISONS, Context
from .datatypes import Type
from .reads import selection
from .scalars import NUMBERS, Value
from .tables import Column, names
from .writes import Mode, key_for, write

MIRRORED = str.maketrans("<>", "><")


def let(cx: Context, name: str) -> tuple[Node, list[Column]]:
    """A LET statement, and the references that it defines."""
    table = cx.table
    columns = cx.some(table.columns, 5) if cx.chance(0.4) else []
    if cx.chance(0.75):
        where = cx.where(cx.equalities(table.key))
    else:
        where = cx.where(cx.equalities(table.partition) + cx.slice()), " LIMIT ", cx.integer(1)
    references = [replace(column, name=f"{name}.{column.name}") for column in columns or table.columns]
    return (f"LET {name} = (SELECT {names(columns) or '*'} FROM {TABLE}", where, "); "), references


def reference(cx: Context, references: list[Column]) -> tuple[Node, Type]:
    column = cx.rng.choice(references)
    if (column.type.is_collection or column.type.fields) and cx.chance(0.3):
        part, ty = cx.part(column)
        is_key = any(column.name.endswith(f".{key.name}") for key in cx.table.key)
        return (Tag("part-of-key") if is_key else "", part), ty
    return "r0.missing" if cx.mistake() else column.name, column.type


def comparison_tags(left: Node, ty: Type, operator: str, value: Value) -> Node:
    """Describes `left operator value` if `left` is a text or blob element of a list or map."""
    leaves = flatten([left], [])
    if ty.name not in ("ascii", "text", "blob") or Tag("set-element") in leaves:
        return ""
    return tuple(Comparison(it.name, it.key, operator, value.data or b"") for it in leaves if isinstance(it, Element))


def condition(cx: Context, references: list[Column]) -> Node:
    left, ty = reference(cx, references)
    if cx.chance(0.4):
        return "r0" if cx.chance(0.3) else left, cx.rng.choice((" IS NULL", " IS NOT NULL"))
    value = cx.pool.draw(ty)
    operator = cx.rng.choice(("=", "!=") if ty.is_multi_cell and not value.parts else COMPARISONS)
    if cx.chance(0.8):
        comparison = comparison_tags(left, ty, operator, value), left, f" {operator} ", cx.term(ty, value)
    else:
        tags = comparison_tags(left, ty, operator.translate(MIRRORED), value)
        comparison = tags, cx.term(ty, value), f" {operator} ", left
    return (left, " IS NOT NULL AND ", comparison) if operator == "!=" and cx.chance(0.3) else comparison


def mutation(cx: Context, references: list[Column]) -> Node:
    column = cx.rng.choice(cx.table.cells)
    sources = [source for source in references if source.type == column.type]
    if not sources or cx.chance(0.6):
        return write(cx, Mode.TRANSACTION), "; "
    can_add = column.type.name in (*NUMBERS, "list", "set") and not column.type.frozen
    operator = cx.rng.choice(("=", "+=", "-=")) if can_add else "="
    text = f"UPDATE {TABLE} SET {column.name} {operator} {cx.rng.choice(sources).name}"
    return MUTATION, text, cx.where(cx.equalities(key_for(cx, [column]))), "; "


def returning(cx: Context, references: list[Column]) -> Node:
    if references and cx.chance(0.7):
        return optional(
            "SELECT ", Items(tuple(reference(cx, references)[0] for _ in range(cx.rng.randint(1, 3)))), "; "
        )
    where = cx.where(cx.equalities(cx.table.partition, 0.1) + cx.slice(0.1))
    limit = optional(" LIMIT ", cx.integer(1, 2)) if cx.chance(0.2) else ""
    return optional("SELECT ", selection(cx, aggregate_rate=0.02), f" FROM {TABLE}", where, limit, "; ")


def transaction(cx: Context) -> Node:
    lets = [let(cx, f"r{number}") for number in range(cx.rng.choice((0, 1, 1, 2)))]
    references = [column for _, columns in lets for column in columns]
    count = cx.rng.choice((0, 1, 1, 1, 2, 2))
    body: Node = Items(tuple(mutation(cx, references) for _ in range(count)), "")
    if references and count and cx.chance(0.6):
        tests = Items(tuple(condition(cx, references) for _ in range(cx.rng.choice((1, 1, 2)))), " AND ")
        body = "IF ", tests, " THEN ", body, "END IF "
    result = returning(cx, references) if not count or cx.chance(0.6) else ""
    reads = Items(tuple(node for node, _ in lets), "", 0)
    return "BEGIN TRANSACTION ", reads, result, optional(body), "COMMIT TRANSACTION"
