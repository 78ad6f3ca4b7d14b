package org.apache.pinot.plugin.inputformat.json;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.pinot.spi.data.readers.GenericRow;
import org.apache.pinot.spi.stream.StreamMessageDecoder;
import org.apache.pinot.spi.utils.JsonUtils;

/** Replaces pinot-json, under the name that table configs use. */
public class JSONMessageDecoder implements StreamMessageDecoder<byte[]> {
  private Set<String> fields;

  public void init(Map<String, String> properties, Set<String> fields, String topic) {
    this.fields = fields;
  }

  public GenericRow decode(byte[] payload, GenericRow row) {
    return decode(payload, 0, payload.length, row);
  }

  public GenericRow decode(byte[] payload, int offset, int length, GenericRow row) {
    try {
      Map<?, ?> values = JsonUtils.stringToObject(new String(payload, offset, length, "UTF-8"), Map.class);
      for (String field : fields) {
        Object value = values.get(field);
        row.putValue(field, value instanceof List<?> list ? list.toArray() : value);
      }
      return row;
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }
}
