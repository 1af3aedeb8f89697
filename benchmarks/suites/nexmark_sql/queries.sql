-- The Nexmark queries in Flink SQL. statements.py creates the tables and adds the sinks.
-- q6 is omitted because Flink SQL cannot run it.
--
-- Each query has the result and the operators of the Nexmark project's version, so that the
-- measurements are comparable with other published ones. Do not replace a query with a cheaper one.
-- In particular, q5, q14 and q21 repeat computations that an engine may or may not share.

-- q0: Forwards the bids unchanged, which measures the cost of the source and the runtime.
SELECT auction, bidder, price, `dateTime`, extra FROM bid;

-- q1: Converts the price of each bid from dollars to euros.
SELECT auction, bidder, 0.908 * price AS euros, `dateTime`, extra FROM bid;

-- q2: Selects the bids on every 123rd auction.
SELECT auction, price FROM bid WHERE MOD(auction, 123) = 0;

-- q3: Lists the auctions of category 10 whose seller lives in California, Idaho or Oregon.
SELECT name, city, state, lot.id
FROM auction AS lot JOIN person ON seller = person.id
WHERE category = 10 AND (state = 'CA' OR state = 'ID' OR state = 'OR');

-- q4: Averages the closing prices of each category. The closing price of an auction is the highest
-- bid that was placed while the auction was open.
WITH closing_prices AS (
    SELECT id, category, MAX(price) AS closing_price
    FROM auction AS lot JOIN bid ON id = bid.auction
    WHERE bid.`dateTime` >= lot.`dateTime` AND bid.`dateTime` <= expires
    GROUP BY id, category
)
SELECT category, AVG(closing_price) AS mean_price FROM closing_prices GROUP BY category;

-- q5: Every 2 seconds, finds the auctions that received the most bids in the last 10 seconds.
WITH popularity AS (
    SELECT auction, COUNT(*) AS bids, window_start, window_end
    FROM TABLE(HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
    GROUP BY auction, window_start, window_end
),
-- Flink shares the two aggregates only if their counts have the same name.
tallies AS (
    SELECT COUNT(*) AS bids, window_start AS peak_start, window_end AS peak_end
    FROM TABLE(HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
    GROUP BY auction, window_start, window_end
),
peaks AS (
    SELECT MAX(bids) AS most_bids, peak_start, peak_end FROM tallies GROUP BY peak_start, peak_end
)
SELECT auction, bids
FROM popularity JOIN peaks ON window_start = peak_start AND window_end = peak_end
WHERE bids >= most_bids;

-- q7: Finds the highest bids of each 10-second window.
WITH peaks AS (
    SELECT MAX(price) AS top_price, window_end AS deadline
    FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND))
    GROUP BY window_start, window_end
)
SELECT auction, price, bidder, `dateTime`, extra
FROM bid JOIN peaks
    ON price = top_price AND `dateTime` >= deadline - INTERVAL '10' SECOND AND `dateTime` <= deadline;

-- q8: Finds the persons who registered and opened an auction in the same 10-second window.
WITH newcomers AS (
    SELECT id, name, window_start AS joined_from, window_end AS joined_until
    FROM TABLE(TUMBLE(TABLE person, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND))
    GROUP BY id, name, window_start, window_end
),
sellers AS (
    SELECT seller, window_start AS sold_from, window_end AS sold_until
    FROM TABLE(TUMBLE(TABLE auction, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND))
    GROUP BY seller, window_start, window_end
)
SELECT id, name, joined_from
FROM newcomers JOIN sellers
    ON id = seller AND joined_from = sold_from AND joined_until = sold_until;

-- q9: Pairs each auction with its winning bid, which is the highest bid that was placed while the
-- auction was open. Among equal bids, the earliest wins.
WITH candidates AS (
    SELECT lot.*, bid.auction, bidder, price, bid.`dateTime` AS bid_time, bid.extra AS bid_extra,
        ROW_NUMBER() OVER (PARTITION BY id ORDER BY price DESC, bid.`dateTime`) AS place
    FROM auction AS lot JOIN bid ON id = bid.auction
    WHERE bid.`dateTime` >= lot.`dateTime` AND bid.`dateTime` <= expires
)
SELECT id, itemName, description, initialBid, reserve, `dateTime`, expires, seller, category, extra,
    auction, bidder, price, bid_time, bid_extra
FROM candidates WHERE place = 1;

-- q10: Archives the bids in files, partitioned by day and minute.
SELECT auction, bidder, price, `dateTime`, extra,
    DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS dt, DATE_FORMAT(`dateTime`, 'HH:mm') AS hm
FROM bid;

-- q11: Counts the bids in each session of a bidder. A session ends after 10 seconds without a bid.
SELECT bidder, COUNT(*) AS bids,
    SESSION_START(`dateTime`, INTERVAL '10' SECOND) AS opened,
    SESSION_END(`dateTime`, INTERVAL '10' SECOND) AS closed
FROM bid
GROUP BY bidder, SESSION(`dateTime`, INTERVAL '10' SECOND);

-- q12: Counts the bids of each bidder in 10-second windows of processing time.
WITH arrivals AS (SELECT *, PROCTIME() AS arrival FROM bid)
SELECT bidder, COUNT(*) AS bids, window_start, window_end
FROM TABLE(TUMBLE(TABLE arrivals, DESCRIPTOR(arrival), INTERVAL '10' SECOND))
GROUP BY bidder, window_start, window_end;

-- q13: Enriches each bid with a lookup in a static table of 10,000 rows.
WITH arrivals AS (SELECT *, PROCTIME() AS arrival FROM bid)
SELECT auction, bidder, price, `dateTime`, `value`
FROM arrivals JOIN side_input FOR SYSTEM_TIME AS OF arrivals.arrival
    ON MOD(auction, 10000) = side_input.key;

-- q14: Selects the bids between 1 and 50 million euros, labels them with the time of day, and counts
-- a letter in their padding with a user-defined function.
SELECT auction, bidder, 0.908 * price AS euros,
    CASE WHEN HOUR(`dateTime`) BETWEEN 8 AND 18 THEN 'dayTime'
        WHEN HOUR(`dateTime`) < 7 OR HOUR(`dateTime`) > 19 THEN 'nightTime'
        ELSE 'otherTime' END AS time_of_day,
    `dateTime`, extra, count_char(extra, 'c') AS letters
FROM bid
WHERE 0.908 * price > 1000000 AND 0.908 * price < 50000000;

-- q15: For each day, counts the bids, the distinct bidders and the distinct auctions, in total and
-- in three price bands.
WITH banded AS (
    SELECT DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS bid_day, bidder, auction,
        price < 10000 AS is_low,
        price >= 10000 AND price < 1000000 AS is_medium,
        price >= 1000000 AS is_high
    FROM bid
)
SELECT bid_day,
    COUNT(*), COUNT(*) FILTER (WHERE is_low),
    COUNT(*) FILTER (WHERE is_medium), COUNT(*) FILTER (WHERE is_high),
    COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE is_low),
    COUNT(DISTINCT bidder) FILTER (WHERE is_medium), COUNT(DISTINCT bidder) FILTER (WHERE is_high),
    COUNT(DISTINCT auction), COUNT(DISTINCT auction) FILTER (WHERE is_low),
    COUNT(DISTINCT auction) FILTER (WHERE is_medium), COUNT(DISTINCT auction) FILTER (WHERE is_high)
FROM banded
GROUP BY bid_day;

-- q16: Computes the counts of q15 for each channel and day, with the minute of the latest bid.
WITH banded AS (
    SELECT channel, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS bid_day,
        DATE_FORMAT(`dateTime`, 'HH:mm') AS bid_minute, bidder, auction,
        price < 10000 AS is_low,
        price >= 10000 AND price < 1000000 AS is_medium,
        price >= 1000000 AS is_high
    FROM bid
)
SELECT channel, bid_day, MAX(bid_minute),
    COUNT(*), COUNT(*) FILTER (WHERE is_low),
    COUNT(*) FILTER (WHERE is_medium), COUNT(*) FILTER (WHERE is_high),
    COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE is_low),
    COUNT(DISTINCT bidder) FILTER (WHERE is_medium), COUNT(DISTINCT bidder) FILTER (WHERE is_high),
    COUNT(DISTINCT auction), COUNT(DISTINCT auction) FILTER (WHERE is_low),
    COUNT(DISTINCT auction) FILTER (WHERE is_medium), COUNT(DISTINCT auction) FILTER (WHERE is_high)
FROM banded
GROUP BY channel, bid_day;

-- q17: For each auction and day, counts the bids in total and in the price bands of q15, and
-- summarizes their prices.
WITH banded AS (
    SELECT auction, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS bid_day, price,
        price < 10000 AS is_low,
        price >= 10000 AND price < 1000000 AS is_medium,
        price >= 1000000 AS is_high
    FROM bid
)
SELECT auction, bid_day,
    COUNT(*), COUNT(*) FILTER (WHERE is_low),
    COUNT(*) FILTER (WHERE is_medium), COUNT(*) FILTER (WHERE is_high),
    MIN(price), MAX(price), AVG(price), SUM(price)
FROM banded
GROUP BY auction, bid_day;

-- q18: Keeps the latest bid of each bidder on each auction.
WITH history AS (
    SELECT *, ROW_NUMBER() OVER (PARTITION BY bidder, auction ORDER BY `dateTime` DESC) AS recency
    FROM bid
)
SELECT auction, bidder, price, channel, url, `dateTime`, extra FROM history WHERE recency = 1;

-- q19: Ranks the ten highest bids of each auction.
WITH ranking AS (
    SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS place FROM bid
)
SELECT * FROM ranking WHERE place <= 10;

-- q20: Adds the details of the auction to each bid in category 10.
SELECT bid.*, itemName, description, initialBid, reserve, lot.`dateTime` AS opened, expires,
    seller, category, lot.extra AS lot_extra
FROM bid JOIN auction AS lot ON bid.auction = id
WHERE category = 10;

-- q21: Adds a channel id to each bid, and drops the bids that have none. Four well-known channels
-- have fixed ids, and the others have theirs in a parameter of the URL.
SELECT auction, bidder, price, channel,
    CASE LOWER(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2'
        WHEN 'baidu' THEN '3' ELSE REGEXP_EXTRACT(url, '(&|^)channel_id=([^&]*)', 2) END
FROM bid
WHERE REGEXP_EXTRACT(url, '(&|^)channel_id=([^&]*)', 2) IS NOT NULL
    OR LOWER(channel) IN ('apple', 'baidu', 'facebook', 'google');

-- q22: Splits the URL of each bid, and returns the first three directories of its path.
SELECT auction, bidder, price, channel, SPLIT_INDEX(url, '/', 3) AS top,
    SPLIT_INDEX(url, '/', 4) AS middle, SPLIT_INDEX(url, '/', 5) AS bottom
FROM bid;
