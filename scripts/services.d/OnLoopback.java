import java.net.InetAddress;
import java.util.Arrays;

/**
 * Runs a server that has no bind address option so that it listens only on 127.0.0.1:
 * `OnLoopback.java CLASS ARGUMENTS`. Replaces Java's cached wildcard address with loopback.
 */
public class OnLoopback {
    public static void main(String[] arguments) throws Exception {
        var addresses = InetAddress.class.getDeclaredField("impl");
        addresses.setAccessible(true);
        var any = addresses.get(null).getClass().getDeclaredField("anyLocalAddress");
        any.setAccessible(true);
        any.set(addresses.get(null), InetAddress.getByName("127.0.0.1"));
        Object rest = Arrays.copyOfRange(arguments, 1, arguments.length);
        Class.forName(arguments[0]).getMethod("main", String[].class).invoke(null, rest);
    }
}
