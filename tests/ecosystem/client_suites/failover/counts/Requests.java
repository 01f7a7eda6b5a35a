import java.util.Scanner;

/** Sends the requests of counts.py with one library for Java. */
abstract class Requests {
    static final String SCRIPT = "return redis.call('INCR', KEYS[1])";

    private final Scanner input = new Scanner(System.in);

    abstract void incr(String key);

    abstract void batch(String key);

    abstract void script(String key);

    /** Writes the key, watches it, calls {@link #pause}, and overwrites the key in a transaction. */
    abstract void watch(String key);

    /** Lets counts.py cause a fault in the middle of a transaction. */
    void pause() {
        System.out.println("watching");
        input.nextLine();
    }

    void serve() {
        while (input.hasNextLine()) {
            String[] words = input.nextLine().split(" ");
            try {
                switch (words[0]) {
                    case "incr" -> incr(words[1]);
                    case "batch" -> batch(words[1]);
                    case "script" -> script(words[1]);
                    default -> watch(words[1]);
                }
                System.out.println("ok");
            } catch (RuntimeException error) {
                error.printStackTrace();
                System.out.println("failed " + error.getClass().getSimpleName());
            }
        }
    }
}
