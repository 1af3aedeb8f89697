import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.table.test.program.TableTestProgram;
import org.apache.flink.table.test.program.TestStep;
import org.apache.flink.types.Row;

/**
 * Prints the test programs of Flink's SQL planner, one JSON object per line. Usage: Programs JAR
 *
 * <p>Each step has its class name and all fields. A row is a list that starts with its row kind.
 */
public final class Programs {
    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        for (JarEntry entry : Collections.list(new JarFile(args[0]).entries())) {
            if (!entry.getName().endsWith("TestPrograms.class")) {
                continue;
            }
            String name = entry.getName().replace('/', '.').replace(".class", "");
            Class<?> programs;
            try {
                programs = Class.forName(name);
            } catch (LinkageError error) {
                System.err.println(name + " needs more of Flink: " + error);
                continue;
            }
            for (Field field : programs.getDeclaredFields()) {
                if (field.getType() != TableTestProgram.class || !Modifier.isStatic(field.getModifiers())) {
                    continue;
                }
                field.setAccessible(true);
                var program = (TableTestProgram) field.get(null);
                var steps = new ArrayList<>();
                for (List<? extends TestStep> some : List.of(program.setupSteps, program.runSteps)) {
                    for (TestStep step : some) {
                        steps.add(told(step));
                    }
                }
                System.out.println(json.writeValueAsString(Map.of("id", program.id, "steps", steps)));
            }
        }
    }

    private static Map<String, Object> told(TestStep step) throws IllegalAccessException {
        var found = new LinkedHashMap<String, Object>();
        for (Class<?> type = step.getClass(); type != Object.class; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (!Modifier.isStatic(field.getModifiers())) {
                    field.setAccessible(true);
                    found.put(field.getName(), plain(field.get(step)));
                }
            }
        }
        found.put("step", step.getClass().getSimpleName());
        return found;
    }

    private static Object plain(Object value) {
        if (value == null || value instanceof Boolean || value instanceof Number) {
            return value;
        }
        var found = new ArrayList<>();
        if (value instanceof Row row) {
            found.add(row.getKind().shortString());
            for (int i = 0; i < row.getArity(); i++) {
                found.add(plain(row.getField(i)));
            }
            return found;
        }
        if (value instanceof Map<?, ?> map) {
            var pairs = new LinkedHashMap<String, Object>();
            map.forEach((key, one) -> pairs.put(String.valueOf(key), plain(one)));
            return pairs;
        }
        if (value instanceof Object[] array) {
            return plain(List.of(array));
        }
        if (value instanceof Collection<?> values) {
            values.forEach(one -> found.add(plain(one)));
            return found;
        }
        return value.toString();
    }
}
