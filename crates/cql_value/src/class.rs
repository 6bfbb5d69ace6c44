//! Cassandra's class names for types. The native protocol describes `duration` and `vector` by them.

use super::{SIMPLE, Type};

/// The Java package of Cassandra's types, which a statement may leave out.
pub const CLASS_PACKAGE: &str = "org.apache.cassandra.db.marshal.";

impl Type {
    /// The scalar type whose class has this name, without the package.
    pub fn of_class(name: &str) -> Option<Self> {
        let mut scalars = SIMPLE.iter().map(|(ty, ..)| ty);
        scalars.find(|ty| ty.class_name().strip_prefix(CLASS_PACKAGE) == Some(name)).cloned()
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
