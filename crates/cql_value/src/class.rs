//! Cassandra's class names for types. The native protocol describes `duration` and `vector` by them.

use super::{DEPTH_MAX, SIMPLE, Type, UserType};

/// The Java package of Cassandra's types, which a statement may leave out.
pub const CLASS_PACKAGE: &str = "org.apache.cassandra.db.marshal.";

impl Type {
    /// The scalar type whose class has this name, without the package.
    pub fn of_class(name: &str) -> Option<Self> {
        let mut scalars = SIMPLE.iter().map(|(ty, ..)| ty);
        scalars.find(|ty| ty.class_name().strip_prefix(CLASS_PACKAGE) == Some(name)).cloned()
    }

    /// The type that a node describes by this class name, with its package and parameters.
    pub fn from_class_name(class: &str) -> Option<Self> {
        let Some((name, rest)) = class.strip_prefix(CLASS_PACKAGE)?.split_once('(') else {
            return Self::of_class(class.strip_prefix(CLASS_PACKAGE)?);
        };
        let parse = Self::from_class_name;
        let text = |digits: &str| String::from_utf8(hex::decode(digits).ok()?).ok();
        let parameters = split_parameters(rest.strip_suffix(')')?)?;
        Some(match (name, parameters.as_slice()) {
            ("FrozenType", [of]) => Self::Frozen(Box::new(parse(of)?)),
            ("ListType", [of]) => Self::List(Box::new(parse(of)?)),
            ("SetType", [of]) => Self::Set(Box::new(parse(of)?)),
            ("MapType", [key, value]) => Self::Map(Box::new((parse(key)?, parse(value)?))),
            ("VectorType", [of, dimension]) => Self::Vector(Box::new(parse(of)?), dimension.parse().ok()?),
            ("TupleType", all) => Self::Tuple(all.iter().copied().map(parse).collect::<Option<Vec<_>>>()?),
            ("UserType", [keyspace, name, declarations @ ..]) => {
                let mut fields = Vec::new();
                for declaration in declarations {
                    let (field, class) = declaration.split_once(':')?;
                    fields.push((text(field)?, parse(class)?));
                }
                Self::User(UserType { keyspace: (*keyspace).to_owned(), name: text(name)?, fields }.into())
            }
            _ => return None,
        })
    }

    pub(super) fn class_name(&self) -> String {
        let list = |types: Vec<&Self>| types.into_iter().map(Self::class_name).collect::<Vec<_>>().join(",");
        let name = match self {
            Self::List(of) => format!("ListType({})", of.class_name()),
            Self::Set(of) => format!("SetType({})", of.class_name()),
            Self::Map(_) => format!("MapType({})", list(self.components())),
            Self::Tuple(_) => format!("TupleType({})", list(self.components())),
            Self::Vector(of, dimension) => format!("VectorType({} , {dimension})", of.class_name()),
            Self::User(user) => {
                let field =
                    |(name, ty): &(String, Self)| format!(",{}:{}", hex::encode(name.as_bytes()), ty.class_name());
                let fields: String = user.fields.iter().map(field).collect();
                format!("UserType({},{}{fields})", user.keyspace, hex::encode(user.name.as_bytes()))
            }
            Self::Frozen(of) if of.is_open() => format!("FrozenType({})", of.class_name()),
            Self::Frozen(of) => return of.class_name(),
            Self::Ascii => "AsciiType".to_owned(),
            Self::BigInt => "LongType".to_owned(),
            Self::Blob => "BytesType".to_owned(),
            Self::Boolean => "BooleanType".to_owned(),
            Self::Counter => "CounterColumnType".to_owned(),
            Self::Date => "SimpleDateType".to_owned(),
            Self::Decimal => "DecimalType".to_owned(),
            Self::Double => "DoubleType".to_owned(),
            Self::Duration => "DurationType".to_owned(),
            Self::Float => "FloatType".to_owned(),
            Self::Inet => "InetAddressType".to_owned(),
            Self::Int => "Int32Type".to_owned(),
            Self::SmallInt => "ShortType".to_owned(),
            Self::Text => "UTF8Type".to_owned(),
            Self::Time => "TimeType".to_owned(),
            Self::Timestamp => "TimestampType".to_owned(),
            Self::TimeUuid | Self::SignedTimeUuid => "TimeUUIDType".to_owned(),
            Self::TinyInt => "ByteType".to_owned(),
            Self::Uuid => "UUIDType".to_owned(),
            Self::VarInt => "IntegerType".to_owned(),
        };
        format!("{CLASS_PACKAGE}{name}")
    }
}

/// Splits at the commas outside parentheses; `None` if they nest deeper than any type.
fn split_parameters(text: &str) -> Option<Vec<&str>> {
    let mut parameters = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            // Each level of a type may be inside a `FrozenType`.
            '(' if depth == 2 * DEPTH_MAX => return None,
            '(' => depth += 1,
            ')' => depth = depth.checked_sub(1)?,
            ',' if depth == 0 => {
                parameters.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    parameters.push(text[start..].trim());
    Some(parameters)
}
