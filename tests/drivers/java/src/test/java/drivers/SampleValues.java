package drivers;

import com.datastax.oss.driver.api.core.type.DataType;
import com.datastax.oss.driver.api.core.type.ListType;
import com.datastax.oss.driver.api.core.type.MapType;
import com.datastax.oss.driver.api.core.type.SetType;
import com.datastax.oss.driver.api.core.type.TupleType;
import com.datastax.oss.driver.api.core.type.UserDefinedType;
import com.datastax.oss.driver.api.core.uuid.Uuids;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.InetAddress;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalTime;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** Generates values of any CQL type from a counter, so that swapped columns are detected. */
final class SampleValues {
  private int counter;

  Object next(DataType type) {
    if (type instanceof UserDefinedType user) {
      return user.newValue(user.getFieldTypes().stream().map(this::next).toArray());
    } else if (type instanceof TupleType tuple) {
      return tuple.newValue(tuple.getComponentTypes().stream().map(this::next).toArray());
    } else if (type instanceof ListType list) {
      return List.of(next(list.getElementType()), next(list.getElementType()));
    } else if (type instanceof SetType set) {
      return Set.of(next(set.getElementType()));
    } else if (type instanceof MapType map) {
      return Map.of(next(map.getKeyType()), next(map.getValueType()));
    }
    counter++;
    return switch (type.asCql(false, true)) {
      case "ascii", "text" -> "value " + counter;
      case "bigint" -> (long) counter;
      case "blob" -> ByteBuffer.allocate(4).putInt(0, counter);
      case "boolean" -> counter % 2 == 0;
      case "date" -> LocalDate.ofEpochDay(counter);
      case "decimal" -> BigDecimal.valueOf(counter, 2);
      case "double" -> counter + 0.5;
      case "float" -> counter + 0.5f;
      case "inet" -> InetAddress.getLoopbackAddress();
      case "int" -> counter;
      case "smallint" -> (short) counter;
      case "time" -> LocalTime.ofNanoOfDay(counter);
      case "timestamp" -> Instant.ofEpochMilli(counter);
      case "timeuuid", "uuid" -> Uuids.startOf(counter);
      case "tinyint" -> (byte) counter;
      case "varint" -> BigInteger.valueOf(counter).shiftLeft(70);
      default -> throw new IllegalArgumentException("cannot generate a value of type " + type);
    };
  }
}
