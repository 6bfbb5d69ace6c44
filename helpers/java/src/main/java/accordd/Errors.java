package accordd;

import com.datastax.oss.driver.api.core.servererrors.InvalidQueryException;

/** Tells the refusals apart on which a program acts. After each, nothing was written. */
public final class Errors {
  private Errors() {}

  /** Whether another row has the value in a unique index. */
  public static boolean isDuplicate(Throwable error) {
    return reason(error).startsWith("duplicate value in unique index");
  }

  /** Whether the CHECK of a column has refused the write. */
  public static boolean isFailedCheck(Throwable error) {
    return reason(error).startsWith("column ") && reason(error).contains(", because of CHECK ");
  }

  /** The node's message, if it has refused a request as invalid. */
  static String reason(Throwable error) {
    return error instanceof InvalidQueryException ? error.getMessage() : "";
  }
}
