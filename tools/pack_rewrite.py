"""Which modules mypyc compiles, and how we rewrite them for it without changing their behaviour.

mypyc makes a C structure of a plain class, but not of one with our data class decorators. It also looks
up each global name at run time, unless the name is `Final`.
"""

import ast
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

COMPILED = {
    "etcdwire": "hot key_ranges protobuf usual_txn",
    "etcdwire/http": "frames grpc hpack http2 http2_head repeated_fields",
    "raftkv": "values",
    "raftkv/api": "access admission barrier calls dispatch headers interfaces proposer turns waiters",
    "raftkv/api/measures": "counters request_counts",
    "raftkv/api/v3": "kv reads",
    "raftkv/auth": "policy rights",
    "raftkv/log": "record segment wal",
    "raftkv/raft": "core log_view member_state messages outputs quorum settings roles/[a-z]*",
    "raftkv/replica": "appending applying effects forwarding inputs proposals reads step trimming views",
    "raftkv/replica/codecs": "batch commands peer_messages",
    "raftkv/replica/state": "local machine replicated sessions unflushed",
    "raftkv/server/consensus": "driver notifications",
    "raftkv/server/peers": "held_commit links peers",
    "raftkv/server/protocols": "bdp_pings deadlines grpc_calls http2_*",
    "raftkv/server/sockets": "connection outbox",
    "raftkv/store": "key_log key_order memory_index mvcc range_cache range_walk ranges row_table txn",
}
"""Patterns of modules, by package. Compiled code does not release the GIL in a loop, and does not limit
recursion. So the backend, whose threads run long loops, and the v2 tree stay interpreted."""
DATA_CLASS_DECORATORS = ("frozen", "changeable")
PREAMBLE = """
import dataclasses as _dataclasses
import typing as _typing
from builtins import object  # mypyc looks for it among the globals when it builds a named tuple
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr

def _ignore_options(**_: object) -> object:
    return lambda made: made

globals()["mypyc_attr"] = _ignore_options  # units do not have mypy_extensions
"""
PYTHON_CLASSES = {
    "Message": "its subclasses are data classes with slots",
    "StreamedCall": "the dispatcher holds weak references to it",
}
"""Classes that cannot be C structures, and why."""
TYPE_FACTORIES = ("TypeVar", "NewType", "ParamSpec")


@dataclass(frozen=True)
class Field:
    """A field of a data class. The texts are Python source."""

    name: str
    annotation: str
    default: str = ""
    factory: str = ""
    is_compared: bool = True

    @property
    def parameter(self) -> str:
        if self.factory:
            return f"{self.name}: {self.annotation} | None = None"
        return f"{self.name}: {self.annotation}" + (f" = {self.default}" if self.default else "")

    @property
    def assignment(self) -> str:
        fallback = f"{self.factory} if {self.name} is None else " if self.factory else ""
        return f"self.{self.name} = {fallback}{self.name}"


def list_modules(tree: Path) -> list[Path]:
    """Return the files to compile."""
    modules = []
    for package, patterns in COMPILED.items():
        for pattern in patterns.split():
            if not (found := sorted((tree / package).glob(f"{pattern}.py"))):
                raise ValueError(f"there is no module {package}/{pattern}: update COMPILED")
            modules += found
    return modules


def list_bases(source: str) -> set[str]:
    """Return the names of all classes from which a module inherits."""
    return {
        ast.unparse(base).partition("[")[0].rpartition(".")[2]
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.ClassDef)
        for base in node.bases
    }


def rewrite(source: str, extended: Collection[str] = ()) -> str:
    """Return the module to compile. Interpreted modules inherit from the classes in `extended`."""
    module = ast.parse(source)
    _refuse_nested_functions(module)
    _refuse_shared_error_names(module)
    _mark_constants(module)
    for node in [one for one in module.body if isinstance(one, ast.ClassDef)]:
        _expand_data_class(node)
        _allow_deletions(node)
        if node.name in PYTHON_CLASSES:
            _add_option(node, "native_class=False")
            if node.name in extended:
                module.body += _make_subclasses(node.name)
        elif node.name in extended:
            _add_option(node, "allow_interpreted_subclasses=True")
    first = next(at for at, node in enumerate(module.body) if not _must_come_first(node))
    module.body[first:first] = ast.parse(PREAMBLE).body
    return ast.unparse(module) + "\n"


def _refuse_nested_functions(module: ast.Module) -> None:
    """Each would compile to a reference cycle, and a member never frees old cycles (ADR 17)."""
    kinds = ast.FunctionDef | ast.AsyncFunctionDef
    for outer in (node for node in ast.walk(module) if isinstance(node, kinds)):
        for inner in ast.walk(outer):
            if isinstance(inner, kinds) and inner is not outer:
                name = f"{outer.name}.{inner.name}"
                raise ValueError(f"{name} would leak memory: use a lambda or functools.partial")


def _refuse_shared_error_names(module: ast.Module) -> None:
    """A compiled variable has the type of its first clause, so the second would raise `TypeError`."""
    kinds = ast.FunctionDef | ast.AsyncFunctionDef
    for function in (node for node in ast.walk(module) if isinstance(node, kinds)):
        types: dict[str, str] = {}
        for node in ast.walk(function):
            if isinstance(node, ast.ExceptHandler) and node.name and node.type:
                caught = ast.unparse(node.type)
                if types.setdefault(node.name, caught) != caught:
                    raise ValueError(
                        f"{function.name} catches two types as {node.name}: rename one"
                    )


def _must_come_first(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) or getattr(node, "module", "") == "__future__"


def _add_option(node: ast.ClassDef, option: str) -> None:
    node.decorator_list.append(ast.parse(f"mypyc_attr({option})", mode="eval").body)


def _make_subclasses(name: str) -> list[ast.stmt]:
    """With fewer than three known subclasses of a Python class, mypyc rejects all others."""
    source = "@mypyc_attr(native_class=False)\nclass _{0}{1}({0}): pass\n"
    return ast.parse("".join(source.format(name, number) for number in range(3))).body


def _mark_constants(module: ast.Module) -> None:
    """Declare the upper-case globals `Final` that are assigned once."""
    stores = Counter(
        node.id
        for node in ast.walk(module)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    )
    for at, node in enumerate(module.body):
        match node:
            case ast.Assign(targets=[ast.Name(id=name)]) if name.isupper() and stores[name] == 1:
                value = ast.unparse(node.value)
                if not value.startswith(TYPE_FACTORIES):
                    (module.body[at],) = ast.parse(f"{name}: _typing.Final = {value}").body


def _allow_deletions(node: ast.ClassDef) -> None:
    deleted = {
        one.attr
        for one in ast.walk(node)
        if isinstance(one, ast.Attribute) and isinstance(one.ctx, ast.Del)
    }
    if deleted:
        node.body += ast.parse(f"__deletable__ = {sorted(deleted)}").body


def _expand_data_class(node: ast.ClassDef) -> None:
    """Replace a data class decorator with the methods that it would generate."""
    decorator = " ".join(map(ast.unparse, node.decorator_list))
    if decorator not in DATA_CLASS_DECORATORS:
        return
    if node.bases:
        raise ValueError(f"the data class {node.name} has a base: leave its module interpreted")
    fields = []
    for line in node.body:
        if isinstance(line, ast.AnnAssign) and "ClassVar" not in ast.unparse(line.annotation):
            fields.append(_read_field(line))
            line.value = None
    defined = {line.name for line in node.body if isinstance(line, ast.FunctionDef)}
    source = _write_methods(node.name, fields, defined, is_hashed=decorator == "frozen")
    node.body += [one for one in ast.parse(source).body if getattr(one, "name", "") not in defined]
    node.decorator_list = []


def _read_field(line: ast.AnnAssign) -> Field:
    name, annotation = ast.unparse(line.target), ast.unparse(line.annotation)
    default = ast.unparse(line.value) if line.value else ""
    if not (isinstance(line.value, ast.Call) and default.startswith("field(")):
        return Field(name, annotation, default)
    options = {option.arg: ast.unparse(option.value) for option in line.value.keywords}
    if unknown := options.keys() - {"default", "default_factory", "compare"}:
        raise ValueError(f"the field {name} has options that cannot be compiled: {unknown}")
    factory = f"({options['default_factory']})()" if "default_factory" in options else ""
    is_compared = options.get("compare") != "False"
    return Field(name, annotation, options.get("default", ""), factory, is_compared)


def _write_methods(
    name: str, fields: list[Field], defined: Collection[str], *, is_hashed: bool
) -> str:
    names = tuple(field.name for field in fields)
    compared = [field.name for field in fields if field.is_compared]
    own, others = (", ".join(f"{side}.{one}" for one in compared) for side in ("self", "other"))
    shown = ", ".join(f"{one}={{self.{one}!r}}" for one in names)
    statements = [field.assignment for field in fields]
    statements.append("self.__post_init__()" if "__post_init__" in defined else "pass")
    hashing = f"return hash(tuple([{own}]))" if is_hashed else "raise TypeError('unhashable')"
    return f"""
__dataclass_fields__: _typing.ClassVar[_typing.Any] = vars(  # for dataclasses.replace
    _dataclasses.make_dataclass({name!r}, {names}, init=False, repr=False, eq=False)
)["__dataclass_fields__"]

def __init__(self, {", ".join(field.parameter for field in fields)}) -> None:
    {"; ".join(statements)}

def __eq__(self, other: object) -> bool:
    return isinstance(other, {name}) and [{own}] == [{others}]

def __hash__(self) -> int:
    {hashing}

def __repr__(self) -> str:
    return f"{name}({shown})"
"""
